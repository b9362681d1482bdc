// Runs examples/coupon.ts.

import assert from 'node:assert/strict';
import { HaltedError, type Locks } from 'redis-lock-client';
import { eventually, type Server, suite } from './scene';
import { Trap } from './trap';

interface Example {
  claim: (locks: Locks, user: string) => Promise<boolean>;
}

async function claim(locks: Locks, user: string): Promise<boolean> {
  const example = (await import(`${__dirname}/examples/coupon.js`)) as Example;
  return example.claim(locks, user);
}

/** While this is above 0, the server replies NOREPLICAS to requests and commits. */
const demandReplicas = ({ redis }: Server, count: number) => redis.config('SET', 'min-replicas-to-write', count);

suite('the coupon example', {
  async 'each user wins once, and the stock stays exact after a lost reply'(scene) {
    const server = await scene.server();
    await server.redis.set('{sale}:stock', 3);
    const trap = await Trap.before(server, scene);
    const locks = await scene.locks({ port: trap.port });
    const lostReply = trap.catch('reply').then((breakConnection) => breakConnection());
    assert.equal(await claim(locks, 'alice'), true);
    await lostReply;
    assert.match(await server.redis.info('commandstats'), /cmdstat_sismember:calls=3,/, 'a second try has found the winner, and confirmed that');
    const results = await Promise.all(['alice', 'bob', 'carol', 'dave', 'erin'].map((user) => claim(locks, user)));
    assert.equal(results.filter(Boolean).length, 3);
    assert.deepEqual([await server.redis.get('{sale}:stock'), await server.redis.scard('{sale}:winners')], ['0', 3]);
  },

  async 'a commit that lacks a replica is tried again under a new lock'(scene) {
    const { server, redis, locks } = await scene.simple();
    await redis.set('{sale}:stock', 3);
    const update = locks.update.bind(locks);
    locks.update = (key, reads, change, options) => {
      locks.update = update;
      const result = update(key, reads, (...args) => demandReplicas(server, 1).then(() => change(...args)), options);
      return result.finally(() => demandReplicas(server, 0));
    };
    assert.equal(await claim(locks, 'alice'), true);
    assert.match(await redis.info('errorstats'), /errorstat_NOREPLICAS/);
    assert.equal(await redis.get('{sale}:stock'), '2');
  },

  async 'a wait that ends without a replica is tried again'(scene) {
    const { server, redis, locks } = await scene.simple();
    await redis.set('{sale}:stock', 3);
    await demandReplicas(server, 1);
    let tries = 0;
    const update: Locks['update'] = (key, reads, change) => {
      tries++;
      return locks.update(key, reads, change, { wait: tries === 1 ? 100 : 60_000 });
    };
    const impatient = Object.create(locks, { update: { value: update } }) as Locks;
    const secondTry = eventually('it tries again', () => tries > 1).then(() => demandReplicas(server, 0));
    const [hasWon] = await Promise.all([claim(impatient, 'alice'), secondTry]);
    assert.equal(hasWon, true);
  },

  async 'a halt is passed on'(scene) {
    const { redis, locks } = await scene.simple();
    await redis.set('{sale}:stock', '2.5');
    await assert.rejects(claim(locks, 'alice'), HaltedError);
  },
});
