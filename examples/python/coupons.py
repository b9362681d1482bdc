"""Hands out coupons: at most one for each user, and no more than the stock.  python coupons.py USER"""

import os
import sys
import time
from typing import Any

import redis

import redislock


def try_claim(locks: redislock.Locks, user: str) -> bool:
    has_won = ("SISMEMBER", "{sale}:winners", user)

    def decide(replies: list[Any]) -> list[tuple[str, ...]]:
        is_winner, stock = replies
        if is_winner:  # An earlier try has run. A commit of this read confirms its writes.
            return [has_won]
        if int(stock or 0) <= 0:
            return []
        return [("DECR", "{sale}:stock"), ("SADD", "{sale}:winners", user)]

    return bool(locks.update("{sale}:lock", [has_won, ("GET", "{sale}:stock")], decide, wait=60))


def claim(locks: redislock.Locks, user: str) -> bool:
    """Returns whether the user has a coupon. After an error, tell the user neither yes nor no, and call it again."""
    for _ in range(20):
        try:
            return try_claim(locks, user)
        except redislock.Unconfirmed, redislock.LockLost:
            pass
        except redis.ResponseError as error:
            if not str(error).startswith("NOREPLICAS"):  # Without a replica, nothing has run.
                raise
        time.sleep(0.5)
    raise TimeoutError(f"the claim of {user} is not settled: call claim again")


if __name__ == "__main__":
    client = redis.from_url(os.environ.get("REDIS_URL", "redis://localhost:6379"))
    print("won" if claim(redislock.Locks(client), sys.argv[1]) else "sold out")
