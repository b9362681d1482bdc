"""Hands out coupons: at most one for each user, and no more than the stock.  python coupons.py USER"""

import os
import sys
import time

import redis

import redislock


def claim(locks: redislock.Locks, user: str) -> bool:
    """Returns whether the user has a coupon. After an error, tell the user neither yes nor no, and call it again."""
    for _ in range(20):
        try:
            with locks.lock("{sale}:lock", wait=60) as hold:
                if hold.guard("SISMEMBER", "{sale}:winners", user):  # An earlier try may have run.
                    return True
                if int(hold.guard("GET", "{sale}:stock") or 0) <= 0:
                    return False
                hold.commit(("DECR", "{sale}:stock"), ("SADD", "{sale}:winners", user))
                return True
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
