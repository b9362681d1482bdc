// Runs with ioredis 5 and node-redis 4, and must end by itself.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { Locks } from 'redis-lock-client';

assert.throws(() => new Locks(createClient()), /version 5 or newer/);

// ioredis 5 emits no event if it is closed while it waits to reconnect.
const redis = new Redis(Number(process.env.PORT), '127.0.0.1');
const locks = new Locks(redis);
await redis.call('LOCK.ACQUIRE', 'outage', 'other', 600_000);
const waiter = assert.rejects(locks.acquire('outage'), /client is closed/);
redis.stream.destroy();
await once(redis, 'reconnecting');
redis.disconnect();
await waiter;
