import assert from 'node:assert/strict';
import { randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { LostError, QuarantineError } from 'redis-lock-client';
import { host, ignore } from './clients';
import { proxyTo } from './proxy';
import { aborted, eventually, ROOT, type Scene, suite, type Tests, times } from './scene';

async function loseBy(scene: Scene, command: string, ...args: string[]): Promise<void> {
  const { server, redis, locks } = await scene.simple();
  const done = locks.using('k', async (signal) => {
    await server.settled();
    await redis.call(command, ...args);
    await aborted(signal);
  });
  await assert.rejects(done, LostError);
}

const timed: Tests = {
  async 'slow-server'(scene) {
    const { server, redis, locks } = await scene.simple();
    await locks.using('k', 3000, async (signal) => {
      server.program.child.kill('SIGSTOP');
      await sleep(1500);
      server.program.child.kill('SIGCONT');
      await sleep(3000, null, { signal });
    });
    await eventually('the release', async () => (await redis.info('commandstats')).match(/lock.release/i));
    assert.equal(await redis.exists('k'), 0);
  },

  async 'dead-network'(scene) {
    const server = await scene.server();
    // A busy machine can delay any timer, so one of five tries must be in time.
    for (const key of 'abcde') {
      const proxy = await proxyTo(scene, server.port);
      const hold = await (await scene.locks({ port: proxy.port })).acquire(key, 3000);
      proxy.blocked = true;
      proxy.cut();
      await aborted(hold.signal);
      const live = await server.redis.call('LOCK.FENCE', key, hold.token);
      await assert.rejects(hold.release(), LostError);
      if (live) return;
    }
    assert.fail('the work stops after the lease');
  },

  async failover(scene) {
    const master = await scene.server();
    const held = await master.take('k');
    const replica = await scene.server(`replicaof ${host} ${master.port}`);
    await eventually('the replica has the lock', () => replica.redis.exists('k').catch(ignore));
    const sentinel = await scene.bareServer(
      `sentinel monitor main ${host} ${master.port} 1`,
      'sentinel down-after-milliseconds main 1500',
      'sentinel failover-timeout main 5000',
    );
    await eventually('the sentinel knows the replica', async () =>
      String(await sentinel.redis.call('SENTINEL', 'REPLICAS', 'main')).includes('master-link-status,ok'),
    );
    const locks = await scene.locks({ port: sentinel.port, kind: 'sentinel' });
    const waiter = locks.acquire('k');
    await master.waiters('k', 1);
    await master.kill();
    await replica.waiters('k', 1);
    await replica.free('k');
    assert.ok((await waiter).token > held);
  },
};

const others: Tests = {
  async quarantine(scene) {
    const { locks } = await scene.simple('redislock.quarantine yes', 'redislock.max-ttl-ms 600000');
    await assert.rejects(locks.acquire('k', { wait: 0 }), QuarantineError);
    const reason = () => locks.acquire('k', { wait: 50 }).catch((error: unknown) => error);
    await eventually('a wait ends with the reason', async () => (await reason()) instanceof QuarantineError);
    const short = await scene.simple('redislock.quarantine yes', 'redislock.max-ttl-ms 2000');
    assert.ok((await short.locks.acquire('k', 2000)).token);
  },

  async expired(scene) {
    const { port, redis } = await scene.server();
    const program = scene.withLocks({ port }, `
      await locks.using('k', 1500, (signal) => new Promise((resolve) => {
        signal.onabort = () => resolve(console.log('stopped'));
        console.log('held');
      })).catch((error) => console.log(error.name));`);
    assert.ok(await program.prints(/held/));
    program.child.kill('SIGSTOP');
    await eventually('the lease expires', async () => !(await redis.exists('k')));
    program.child.kill('SIGCONT');
    assert.ok(await program.prints(/stopped\nLostError/));
  },

  async acquire(scene) {
    const { redis, locks } = await scene.simple();
    assert.equal(await locks.using('k', (_, token) => redis.call('LOCK.FENCE', 'k', token)), 1);
    assert.equal(await redis.exists('k'), 0);
  },

  async contention(scene) {
    const { redis, locks } = await scene.simple();
    let last = 0;
    await times(10, async () => {
      for (let turn = 0; turn < 10; turn++) {
        await locks.using('k', async (_, token) => {
          assert.ok(token > last);
          last = token;
          await redis.set('n', Number(await redis.get('n')) + 1);
        });
      }
    });
    assert.equal(await redis.get('n'), '100');
  },

  deleted: (scene) => loseBy(scene, 'DEL', 'k'),
  flushed: (scene) => loseBy(scene, 'FLUSHALL'),

  async cancelled(scene) {
    const { server, redis, locks } = await scene.simple();
    await times(50, async () => {
      for (let turn = 0; turn < Number(process.env.CANCELLATIONS ?? 2000) / 50; turn++) {
        const signal = AbortSignal.timeout(randomInt(5));
        const done = locks.using('k', { signal }, () => assert.ok(!signal.aborted));
        await done.catch((error) => assert.equal(error, signal.reason));
      }
    });
    const isClean = async () => !(await redis.exists('k')) && !(await server.info('k', 'waiters'));
    await eventually('nothing is left, before positions expire', isClean, 3000);
  },

  async restarted(scene) {
    const { server, locks } = await scene.simple('appendonly yes', 'appendfsync always');
    const held = await server.take('k');
    const waiter = locks.using('k', (_, token) => token);
    await server.waiters('k', 1);
    await server.kill();
    await eventually('the restart', () => server.start(server.port));
    await server.waiters('k', 1);
    await server.free('k');
    assert.ok((await waiter) > held);
  },

  async 'thousand-waiters'(scene) {
    const { server, redis, locks } = await scene.simple();
    await server.take('k');
    const tokens = times(1000, () => locks.using('k', (_, token) => token));
    await server.waiters('k', 1000);
    assert.match(await redis.info('clients'), /connected_clients:[34]\r/);
    await server.free('k');
    assert.equal(new Set(await tokens).size, 1000);
  },
};

// The busy scenarios would delay the timers of the first suite.
suite('conformance with timers', timed);
suite('conformance', others);

void test('each scenario has a test', () => {
  const [page = ''] = readFileSync(`${ROOT}/clients/conformance/README.md`, 'utf8').split('## With real processes');
  const names = [...page.matchAll(/^\| ([a-z-]+) \|/gm)].slice(1).map((row) => row[1]);
  assert.deepEqual(Object.keys({ ...timed, ...others }).sort(), names.sort());
});
