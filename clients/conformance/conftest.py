"""Chooses the servers and setups of each scenario. scripts/conformance explains the variables."""

import fcntl
import os
import random
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from scene import Scene
from servers import MODULE, RESERVED
from setups import SETUPS


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "setups(*names): the scenario makes sense only in these setups")
    config.addinivalue_line("markers", "module(path): the servers load this module, or none")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "scene" not in metafunc.fixturenames:
        return
    mark = metafunc.definition.get_closest_marker("setups")
    chosen = os.environ.get("SETUPS", "").replace(",", " ").split() or list(SETUPS)
    if unknown := set(chosen) - set(SETUPS):
        raise pytest.UsageError(f"SETUPS has unknown names: {', '.join(unknown)}")
    setups = [name for name in chosen if not mark or name in mark.args]
    first, *others = os.environ["SERVERS"].split()
    more = [(program, setup) for program in others for setup in setups]
    if setups and not os.environ.get("EVERYTHING"):
        choice = random.Random(f"{os.environ['ROTATION']} {metafunc.function.__name__}")
        more = choice.sample(more, choice.randint(0, min(1, len(more))))
        if os.environ.get("SAMPLE"):
            setups, more = [choice.choice(setups)], []
    places = [(first, setup) for setup in setups] + more
    names = [f"{setup}-{Path(program).name}" for program, setup in places]
    metafunc.parametrize("scene", places, ids=names, indirect=True)


@pytest.fixture
def turn() -> Iterator[None]:
    """Scenarios that need a core for themselves take turns, also with those of other packages."""
    with Path(__file__).open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@pytest.fixture
def scene(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Scene]:
    program, setup = request.param
    monkeypatch.setenv("REDIS_SERVER", program)
    mark = request.node.get_closest_marker("module")
    with ExitStack() as cleanup:
        scene = Scene(SETUPS[setup](tmp_path, mark.args[0] if mark else MODULE, cleanup))
        yield scene
    print(f"The logs of the servers are in {tmp_path}. The workers have logged:\n{scene.log.read_text()[-3000:]}")
    while RESERVED:
        RESERVED.pop().close()
