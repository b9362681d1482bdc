"""Protects a counter with a lock. Usage: python counter.py [PORT]"""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis

import redislock

client = redis.Redis(port=int(sys.argv[1]) if len(sys.argv) > 1 else 6379)
locks = redislock.Locks(client)


def add_one(_: int) -> None:
    with locks.lock("hits:lock") as hold:
        hold.guard("SET", "hits", int(client.get("hits") or 0) + 1)


client.delete("hits")
with ThreadPoolExecutor(10) as workers:
    list(workers.map(add_one, range(100)))
print("10 threads added 1 a hundred times:", int(client.get("hits") or 0))

try:
    with locks.lock("hits:lock") as hold:
        client.delete("hits:lock")  # an operator breaks the lock
        hold.guard("SET", "hits", 0)
except redislock.LockLost as error:
    print("a late write is refused:", error)
