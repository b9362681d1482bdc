// Protects a counter with a lock. Usage: node counter.mjs [PORT]

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { Locks, LostError } from 'redis-lock-client';

const redis = new Redis(Number(process.argv[2] ?? 6379));
const locks = new Locks(redis);

const addOne = () => locks.using('hits:lock', async (signal, token) => {
  const hits = Number(await redis.get('hits'));
  await locks.guard('hits:lock', token, 'SET', 'hits', hits + 1);
});

await redis.set('hits', 0);
await Promise.all(Array.from({ length: 100 }, addOne));
assert.equal(await redis.get('hits'), '100');
console.log('100 tasks added 1: 100');

await assert.rejects(locks.using('hits:lock', async (signal) => {
  await redis.del('hits:lock'); // An operator breaks the lock.
  await sleep(60_000, null, { signal });
}), LostError);
console.log('the work stops when its lock is lost');
await redis.quit();
