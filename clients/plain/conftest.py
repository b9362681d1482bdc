from collections.abc import Iterator
from pathlib import Path

import pytest
from scene import SUITES
from site_under_test import Site


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    yield site
    for process in reversed(site.running):
        process.kill()


@pytest.fixture(params=SUITES)
def suite(request: pytest.FixtureRequest) -> str:
    return str(request.param)
