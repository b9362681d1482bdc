"""Hangs inside the work under a lock, while the package extends the lease."""

import sys
import time

import redis
import redislock

port, key, name = sys.argv[1:]
with redislock.Locks(redis.Redis(host="127.0.0.1", port=int(port))).lock(key, ttl=6, name=name):
    time.sleep(600)
