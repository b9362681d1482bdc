"""Every block of the pages stops at its first failed step. A block that can do harm needs a test with real servers."""

import re

import pytest
import test_failover_blocks as failover
import test_install_blocks as install
from pasting import Terminal, blocks, find_block
from servers import ROOT
from site_under_test import Site
from test_helm_disks import DELETE_CLAIM, FILL_VOLUME, STOP_POD_0
from test_helm_values import CHANGE_PASSWORD
from test_remove import CLUSTER_FAILOVER, EDIT, RETIRE, SENTINEL_FAILOVER, SLOW_SENTINEL, START, STOP, WAIT
from test_restore import RESTORE

PATTERNS = ["*.md", "docs/*.md", "clients/*.md", "clients/*/*.md", "examples/*.md", "examples/*/*.md"]
PAGES = sorted(str(path.relative_to(ROOT)) for pattern in PATTERNS for path in ROOT.glob(pattern))
# Add a block here when a test makes its steps fail.
TESTED = {
    *(install.FROM_SOURCE, install.FROM_PACKAGE, install.FROM_RELEASE, install.ENABLE_AOF, install.REPLACE_MODULE),
    *(failover.HAND_OVER, failover.PROMOTE, failover.END_DOUBT, failover.END_STOP, failover.SENTINEL_PASSWORD),
    *(RETIRE, WAIT, CLUSTER_FAILOVER, SLOW_SENTINEL, STOP, SENTINEL_FAILOVER, EDIT, START),
    RESTORE,
    find_block("docs/OPERATIONS.md", "in_volume"),  # tests/image/volumes runs it.
    CHANGE_PASSWORD,
    *(DELETE_CLAIM, STOP_POD_0, FILL_VOLUME),
}
# Words of the blocks that are no sequence of steps.
EXEMPT = [
    'make-report "$day"',  # It is a part of a file, which test_recipes.py runs.
    "has_recovered",  # It only waits. See test_rolling_restart.py.
    "make test",  # These are lists to choose from.
    "redis-lock release",
]
OTHERS = [
    pytest.param(block, id=f"{page}-{number}")
    for page in PAGES
    for number, block in enumerate(blocks(page))
    if block not in TESTED and not any(word in block for word in EXEMPT)
]
HARMFUL = re.compile(r"\b(systemctl|redis-cli|valkey-cli|kill|rm|mv|tee|sed|tar|delete) |sudo (cp|install)|>")
# No program runs: each is a step that does nothing.
NO_PROGRAMS = """
PATH=/nowhere
command_not_found_handle() { step "$@"; }
sudo() { step "$@"; }
.venv/bin/pip() { step pip "$@"; }
.venv/bin/python() { step python "$@"; }
"""


@pytest.mark.parametrize("block", OTHERS)
def test_any_other_block_is_harmless_and_stops_at_its_first_failed_step(site: Site, block: str) -> None:
    assert not HARMFUL.search(block), "this block needs a test with real servers, and a place in TESTED"
    terminal = Terminal(site, site.server, NO_PROGRAMS)
    outcome = terminal.paste(block)
    outcome.expect_success()
    assert outcome.steps
    for step in outcome.steps:
        terminal.paste(block, step).expect_stop_at(step)
