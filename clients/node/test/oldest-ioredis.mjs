// Runs with ioredis 5, and must end by itself.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { Redis } from 'ioredis';
import { Locks, LostError } from 'redis-lock-client';

const redis = new Redis(Number(process.env.PORT), '127.0.0.1');
const locks = new Locks(redis);

const addOne = () => locks.using('hits:lock', async (signal, token) => {
  const hits = Number(await locks.guard('hits:lock', token, 'GET', 'hits'));
  await locks.guard('hits:lock', token, 'SET', 'hits', hits + 1);
});
await Promise.all(Array.from({ length: 100 }, addOne));
assert.equal(await redis.get('hits'), '100');

await assert.rejects(locks.using('hits:lock', async (signal) => {
  await redis.del('hits:lock');
  await sleep(60_000, null, { signal });
}), LostError);

// ioredis 5 attaches the arguments of AUTH to its error.
await redis.call('ACL', 'SETUSER', 'default', 'off');
const stranger = new Redis(`redis://nobody:hunter2@127.0.0.1:${process.env.PORT}`, { lazyConnect: true });
const refusal = await new Locks(stranger).acquire('k').catch((error) => error);
assert.match(refusal.message, /WRONGPASS/);
assert.doesNotMatch(inspect(refusal, { depth: null }), /hunter2/);
await redis.call('ACL', 'SETUSER', 'default', 'on');

// ioredis 5 emits no event if it is closed while it waits to reconnect.
await redis.call('LOCK.ACQUIRE', 'outage', 'other', 600_000);
const waiter = assert.rejects(locks.acquire('outage'), /client is closed/);
redis.stream.destroy();
await once(redis, 'reconnecting');
redis.disconnect();
await waiter;
