import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { Locks, LostError } from 'redis-lock-client';
import { connect, host, ignore } from './clients';
import { proxyTo } from './proxy';
import { aborted, eventually, LONG, ROOT, suite, times } from './scene';

const RELEASED = `${ROOT}/target/released/5f66fe7/libredis_lock.so`;

suite('connections', {
  async 'a cluster'(scene) {
    const start = () => scene.server('cluster-enabled yes', 'cluster-port {port2}');
    const [low, high] = [await start(), await start()];
    await low.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 8191);
    await high.redis.call('CLUSTER', 'ADDSLOTSRANGE', 8192, 16383);
    await low.redis.call('CLUSTER', 'MEET', host, high.port, high.port + 1);
    for (const { redis } of [low, high]) {
      await eventually('the cluster is up', async () => (await redis.cluster('INFO')).includes('state:ok'));
    }
    const target = { port: low.port, kind: 'cluster', keyPrefix: 'app:' } as const;
    const locks = await scene.locks(target, { ttl: LONG });
    for (const key of 'abcdefghij') await times(2, () => locks.using(key, ignore));
    for (const [tag, { redis }] of [['{b}', low], ['{a}', high]] as const) {
      const hold = await locks.acquire([`${tag}1`, `${tag}2`]);
      await hold.guard('SET', `${tag}n`, 1);
      await sleep(100); // Only a message may report the loss, and not the first extension.
      assert.equal(await redis.del(`app:${tag}n`, `app:${tag}2`), 2);
      await aborted(hold.signal);
      await assert.rejects(hold.release(), LostError);
      assert.doesNotMatch(await redis.info('errorstats'), /MOVED/);
    }
    await assert.rejects(locks.acquire(['{a}', '{b}']), /CROSSSLOT/);
    const program = scene.withLocks(target, `await locks.acquire('{a}'); await locks.acquire('{b}'); close();`);
    assert.equal(await program.ended, 0, program.output);
    assert.deepEqual([await low.redis.dbsize(), await high.redis.dbsize()], [0, 0]);
  },

  async 'a dead connection is replaced'(scene) {
    const server = await scene.server();
    const proxy = await proxyTo(scene, server.port);
    const locks = await scene.locks({ port: proxy.port });
    await locks.using('k', ignore);
    proxy.cut();
    await locks.using('k', ignore);
  },

  async 'guard gives up on a dead connection, and then uses a new one'(scene) {
    const server = await scene.server();
    const proxy = await proxyTo(scene, server.port);
    const locks = await scene.locks({ port: proxy.port });
    const token = await server.take('k');
    const write = () => locks.guard('k', token, 'SET', 'n', 1);
    await eventually('a write', () => write().catch(ignore));
    proxy.cut();
    await assert.rejects(write(), /does not answer/);
    await eventually('a write on a new connection', () => write().catch(ignore));
  },

  async keyPrefix(scene) {
    const { port, redis } = await scene.server();
    const locks = await scene.locks({ port, keyPrefix: 'app:' });
    await locks.using(['a', 'b'], async (_, token) => {
      await locks.guard('b', token, 'MSET', 'x', 'y', 'y', Buffer.from('x'));
      assert.equal(await redis.exists('app:a', 'app:b'), 2);
    });
    assert.deepEqual(await redis.mget('app:x', 'app:y'), ['y', 'x']);
  },

  async 'a server that has never answered'(scene) {
    const { server, locks } = await scene.simple();
    await server.kill();
    await assert.rejects(locks.acquire('k'), /LockError: lock k: .*ECONNREFUSED/);
  },

  async 'closing the client ends waits and holds'(scene) {
    const server = await scene.server();
    const { client, close } = await connect(scene.library, { port: server.port });
    const locks = new Locks(client);
    const hold = await locks.acquire('k');
    const waiter = assert.rejects(locks.acquire('k'), /closed/);
    await server.waiters('k', 1);
    close();
    await Promise.all([waiter, aborted(hold.signal)]);
  },

  // scripts/released builds that module.
  ...(existsSync(RELEASED) && {
    async 'the released module'(scene) {
      const server = await scene.bareServer(`loadmodule ${RELEASED}`);
      await (await scene.locks({ port: server.port })).using('k', { wait: 0 }, ignore);
      const locks = await scene.locks({ port: server.port }, { ttl: 3000 });
      await Promise.all([locks.using('k', () => sleep(3100)), locks.using('k', ignore)]);
    },
  }),
});

suite('Sentinel', {
  async 'a frozen sentinel is skipped'(scene) {
    const master = await scene.server();
    const start = () => scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    const [first, second] = [await start(), await start()];
    const client = new Redis({ name: 'main', sentinels: [first, second].map(({ port }) => ({ host, port })) });
    scene.cleanups.push(() => client.disconnect());
    await client.on('error', ignore).ping();
    first.program.child.kill('SIGSTOP');
    const locks = new Locks(client, { shared: true });
    await eventually('a lock', () => locks.using('k', () => true).catch(ignore));
  },
}, ['ioredis']);
