"""The advice of RECIPES for a repeated commit that gets `STALE`."""

import re

import pytest
import redis
from sales import LEASE_MS
from site_under_test import Site
from test_recipes import RECIPES

LOCK = "{promo}:lock"


def test_the_data_shows_a_commit_whose_receipt_is_gone(site: Site) -> None:
    assert "Then read the data with a guard. A missing receipt proves nothing" in RECIPES
    [max_length] = set(re.findall(r"XADD \{promo\}:receipts MAXLEN (\d+)", RECIPES))
    call = site.server.call

    def commit(token: int, user: str) -> None:
        receipt = ["XADD", "receipts", "MAXLEN", max_length, f"{token}-1", "user", user]
        call("LOCK.COMMIT", LOCK, token, 7, *receipt, 3, "SADD", "winners", user)

    def claim(user: str) -> int:
        token = int(call("LOCK.ACQUIRE", LOCK, user, LEASE_MS))
        commit(token, user)
        call("LOCK.RELEASE", LOCK, user)
        return token

    old = claim("alice")
    for number in range(int(max_length)):
        claim(f"user-{number}")
    with pytest.raises(redis.ResponseError, match="STALE"):
        commit(old, "alice")
    new = call("LOCK.ACQUIRE", LOCK, "alice-again", LEASE_MS)
    assert call("LOCK.GUARD", LOCK, new, "XRANGE", "receipts", f"{old}-1", f"{old}-1") == []
    assert call("LOCK.GUARD", LOCK, new, "SISMEMBER", "winners", "alice") == 1
