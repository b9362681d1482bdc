// The probe must not refuse, hang or keep a lock of a right set-up. places.test.ts has the wrong set-ups.

import assert from 'node:assert/strict';
import { mock } from 'node:test';
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { Locks, LostError } from 'redis-lock-client';
import { connect, host, ignore, type Target } from './clients';
import { eventually, LONG, type Scene, suite } from './scene';

/** Runs `before` whenever the client is about to send SET. */
async function withHook(scene: Scene, target: Target, before: () => unknown = ignore) {
  const { client, close } = await connect(scene.library, target);
  scene.cleanups.push(close);
  const own = client as unknown as { set(...args: unknown[]): Promise<unknown> };
  const send = own.set.bind(own);
  const set = mock.method(own, 'set', async (...args: unknown[]) => (await before(), send(...args)));
  return { locks: new Locks(client, { ttl: LONG }), probes: () => set.mock.callCount() };
}

suite('the probe', {
  async 'a burst shares it, and no later lock repeats it, also after a denial'(scene) {
    const { port } = await scene.server('user narrow on >pw ~* &* +@all -set');
    for (const login of [{}, { username: 'narrow', password: 'pw' }]) {
      const { locks, probes } = await withHook(scene, { port, ...login });
      await Promise.all([...'abc'].map((key) => locks.using(key, ignore)));
      await locks.using('k', ignore);
      assert.equal(probes(), 1);
    }
  },

  async 'a lock that is lost meanwhile is not refused'(scene) {
    const { port, redis } = await scene.server('user deaf on >pw ~* resetchannels +@all');
    const { locks, probes } = await withHook(scene, { port, username: 'deaf', password: 'pw' }, () => redis.del('k'));
    await assert.rejects((await locks.acquire('k')).release(), LostError);
    assert.equal(probes(), 1);
  },

  async 'a client that does not answer stops no lock'(scene) {
    const { port } = await scene.server();
    const { locks, probes } = await withHook(scene, { port }, () => new Promise(ignore));
    for (const key of 'ab') await locks.using(key, ignore);
    assert.equal(probes(), 1);
  },

  async 'a cancellation releases the lock'(scene) {
    const { port, redis } = await scene.server();
    const caller = new AbortController();
    const { locks } = await withHook(scene, { port }, () => caller.abort(new RangeError()));
    await assert.rejects(locks.acquire('k', { signal: caller.signal, atLeast: LONG }), RangeError);
    await eventually('the key is free', async () => (await redis.exists('k')) === 0);
  },
});

suite('the probe with ioredis', {
  async 'a client on a deposed master is not refused'(scene) {
    const [old, successor] = await Promise.all([scene.server(), scene.server()]);
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${old.port} 2`);
    const client = new Redis({ name: 'main', sentinels: [{ host, port: sentinel.port }] });
    scene.cleanups.push(() => client.disconnect());
    await client.ping();
    await sentinel.redis.call('SENTINEL', 'REMOVE', 'main');
    await sentinel.redis.call('SENTINEL', 'MONITOR', 'main', host, successor.port, 2);
    await new Locks(client).acquire('k', LONG);
    assert.deepEqual([await client.exists('k'), await successor.redis.exists('k')], [0, 1]);
  },

  async 'a lazy client stays asleep'(scene) {
    const client = new Redis({ host, port: (await scene.server()).port, lazyConnect: true });
    scene.cleanups.push(() => client.disconnect());
    await new Locks(client).using('k', ignore);
    assert.equal(client.status, 'wait');
  },

  async 'a client that waits for a frozen sentinel can still quit'(scene) {
    const monitor = `sentinel monitor main ${host} ${(await scene.server()).port} 2`;
    const [frozen, sound] = await Promise.all([scene.bareServer(monitor), scene.bareServer(monitor)]);
    frozen.program.child.kill('SIGSTOP');
    const client = new Redis({ name: 'main', sentinels: [frozen, sound].map(({ port }) => ({ host, port })) });
    scene.cleanups.push(() => client.disconnect());
    await new Locks(client).using('k', ignore);
    await client.quit();
  },
}, ['ioredis']);

suite('the probe with node-redis', {
  async 'a client that waits to reconnect can still close'(scene) {
    const { port, redis } = await scene.server();
    const client = createClient({ socket: { host, port, reconnectStrategy: () => 1500 } });
    await client.connect();
    // Its first attempt comes at once, and must fail.
    let isRefused = false;
    client.on('error', (error: Error) => (isRefused ||= error.message.startsWith('NOAUTH')));
    await redis.config('SET', 'requirepass', 'pw');
    await redis.call('CLIENT', 'KILL', 'TYPE', 'normal');
    await eventually('the client is refused', () => isRefused);
    await redis.config('SET', 'requirepass', '');
    await new Locks(client).using('k', ignore);
    await client.close();
  },
}, ['node-redis']);
