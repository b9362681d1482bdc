// With redislock.confirm-grants and no replica, the server applies each grant, and refuses it after a second.

import assert from 'node:assert/strict';
import { host, ignore } from './clients';
import { eventually, LONG, type Server, suite } from './scene';

const confirmGrants = ({ redis }: Server, value: string) => redis.config('SET', 'redislock.confirm-grants', value);

function withheld({ redis }: Server, count: number): Promise<void> {
  const counter = async () => Number(/withheld_replies:(\d+)/.exec(await redis.info('redislock'))?.[1]);
  return eventually('replies are withheld', async () => (await counter()) >= count);
}

/** Answers all withheld requests with UNBLOCKED, and then lets the server grant locks again. */
async function demoteBriefly(server: Server): Promise<void> {
  await server.redis.replicaof(host, server.port);
  await confirmGrants(server, 'no');
  await server.redis.replicaof('NO', 'ONE');
}

suite('confirmed grants', {
  async 'a wait outlasts refused pick-ups'(scene) {
    const { server, locks } = await scene.simple();
    await server.take('k');
    const waiter = locks.using('k', () => 'done').catch(String);
    await server.waiters('k', 1);
    await confirmGrants(server, 'yes');
    await server.free('k');
    await withheld(server, 2); // The first reply was NOREPLICAS.
    await demoteBriefly(server);
    assert.equal(await waiter, 'done');
  },

  async 'a try that a demotion ends leaves no hold'(scene) {
    const { server, redis, locks } = await scene.simple();
    await confirmGrants(server, 'yes');
    const caller = locks.using('k', { wait: 0 }, ignore).catch(ignore);
    await withheld(server, 1);
    await demoteBriefly(server);
    await caller;
    await eventually('the lock is free', async () => !(await redis.exists('k')));
  },

  async 'atLeast holds if its last command is refused'(scene) {
    const { server, locks } = await scene.simple();
    const hold = await locks.acquire('k', { ttl: LONG / 4, atLeast: LONG });
    await confirmGrants(server, 'yes');
    const released = hold.release().catch(String);
    await withheld(server, 1);
    await demoteBriefly(server);
    assert.equal(await released, undefined);
    assert.ok(Number(await server.info('k', 'ttl-ms')) > LONG / 2);
  },
});
