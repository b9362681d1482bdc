// Runs with node-redis 5, and must end by itself.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from 'redis';
import { Locks } from 'redis-lock-client';

const socket = { host: '127.0.0.1', port: Number(process.env.PORT) };

// This version ignores keyPrefix, so guarded commands must too. The lock keeps its key in all versions.
const redis = await createClient({ socket, keyPrefix: 'shop:' }).connect();
const prefixed = new Locks(redis);
await prefixed.using('seat', async (_, token) => {
  await prefixed.guard('seat', token, 'SET', 'guest', 'alice');
  assert.equal(await redis.exists('shop:seat'), 1);
});
assert.equal(await redis.getDel('guest'), 'alice');

// A provider of credentials must forget each connection that has broken.
await redis.sendCommand(['ACL', 'SETUSER', 'streamed', 'on', '>secret', '~*', '&*', '+@all']);
const listeners = new Set();
const credentialsProvider = {
  type: 'streaming-credentials-provider',
  async subscribe(listener) {
    listeners.add(listener);
    return [{ username: 'streamed', password: 'secret' }, { dispose: () => listeners.delete(listener) }];
  },
  onReAuthenticationError() {},
};
const client = await createClient({ socket, credentialsProvider }).connect();
const locks = new Locks(client);
await locks.using('seat', () => sleep(400));
await client.sendCommand(['CLIENT', 'KILL', 'USER', 'streamed']); // It spares its own connection.
await locks.using('seat', () => {});
await locks.close();
for (let tries = 0; listeners.size > 1 && tries < 300; tries++) await sleep(100);
assert.equal(listeners.size, 1);

await Promise.all([redis.close(), client.close()]);
