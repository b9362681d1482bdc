#!/usr/bin/env bash
# Protects a counter with a lock, using only redis-cli. Usage: ./counter.sh [PORT]
#
# Nothing extends the lease, so this suits only short work that writes with LOCK.GUARD. For other jobs, use
# `redis-lock run` (docs/CLI.md).
set -eu
port=${1:-6379}
redis() { redis-cli -e -p "$port" "$@"; }

add_one() {
  local owner token
  owner=$HOSTNAME:$BASHPID:$(</proc/sys/kernel/random/uuid)
  token=$(redis LOCK.ACQUIRE hits:lock "$owner" 10000 BLOCK 0)
  redis LOCK.GUARD hits:lock "$token" SET hits $(($(redis GET hits) + 1))
  redis LOCK.RELEASE hits:lock "$owner"
}

redis SET hits 0 >/dev/null
for _ in {1..10}; do
  for _ in {1..10}; do add_one >/dev/null; done &
done
wait
echo "10 processes added 1 ten times each: $(redis GET hits)"
