"""The table judges each setting of the server in REDIS_SERVER. `make test-settings` runs these tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from servers import Server

LINES = Path(__file__).with_name("settings.tsv").read_text().splitlines()
HEADER, *ROWS = [line.split("\t") for line in LINES if not line.startswith("#")]
NAMES = {row[0] for row in ROWS}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    server = Server(tmp_path, module=False)
    yield server
    server.kill()


def unknown_settings(server: Server, known: set[str]) -> set[str]:
    return set(map(str, server.client.config_get("*"))) - known


def test_the_table_has_each_setting_of_the_server(server: Server) -> None:
    assert unknown_settings(server, NAMES) == set(), "judge these settings, and add them to settings.tsv"


def test_a_missing_row_is_noticed(server: Server) -> None:
    assert "appendfsync" in unknown_settings(server, NAMES - {"appendfsync"})


def test_each_setting_has_one_whole_row_and_is_harmless_or_covered() -> None:
    assert len(NAMES) == len(ROWS)
    assert [row for row in ROWS if len(row) != len(HEADER) or not all(row)] == []
    assert {row[HEADER.index("class")] for row in ROWS} == {"a", "b"}
