"""The tier of this run. CONTRIBUTING.md describes the tiers."""

import os

import pytest

TIER = os.environ.get("TIER", "")


def require(is_present: bool, reason: str) -> None:
    """Skips a test that lacks a prerequisite. That is an error in the tier `release`, which must run every check."""
    if is_present:
        return
    if TIER == "release":
        pytest.fail(f"A release must not skip this test, but {reason}")
    pytest.skip(reason)
