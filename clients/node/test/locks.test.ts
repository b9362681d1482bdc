import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Locks, LostError, NestedError } from 'redis-lock-client';
import { ignore } from './clients';
import { aborted, LONG, suite } from './scene';

const never = () => assert.fail('the work must not run');

suite('locks', {
  async 'await using releases all keys'(scene) {
    const { redis, locks } = await scene.simple();
    {
      await using hold = await locks.acquire(['a', 'b', 'a']);
      assert.equal(await redis.exists('a', 'b'), 2);
      assert.equal(await hold.guard('INCRBY', 'n', 2), 2);
      await assert.rejects(hold.run(() => locks.acquire(['c', 'b'])), NestedError);
    }
    assert.deepEqual(await redis.keys('*'), ['n']);
  },

  async 'an error of the work releases the lock, and the token is then refused'(scene) {
    const { redis, locks } = await scene.simple();
    let old = 0;
    const done = locks.using('k', (...args) => {
      old = args[1];
      throw new RangeError();
    });
    await assert.rejects(done, RangeError);
    assert.ok(old > 0);
    await assert.rejects(locks.guard('k', old, 'SET', 'n', 1), LostError);
    assert.equal(await redis.dbsize(), 0);
  },

  async 'bad input'(scene) {
    const { locks } = await scene.simple();
    const bad = [{ ttl: 0 }, { ttl: '5s' }, { wait: NaN }, { retryCount: 3 }, { shared: true, limit: 2 }, null];
    bad.push(...([{ atMost: 9 }, { atLeast: 20, atMost: 10 }] as never[]));
    for (const options of bad) await assert.rejects(locks.using('k', options as never, never), TypeError);
    for (const keys of [[], [1], undefined]) await assert.rejects(locks.acquire(keys as never), /keys must be/);
    await assert.rejects(locks.using('k', 5000 as never), /using\(keys, work\)/);
    await assert.rejects(locks.guard('k', 1, 'SET', 'n', undefined as never), /guard needs/);
    assert.throws(() => new Locks([] as never), /one client of ioredis or node-redis/);
  },

  async 'atLeast survives an error, and is checked before the work'(scene) {
    const { server, locks } = await scene.simple();
    await assert.rejects(locks.using('k', { atLeast: 2 * LONG }, () => Promise.reject(new RangeError())), RangeError);
    assert.ok(Number(await server.info('k', 'ttl-ms')) > LONG);
    await assert.rejects(locks.acquire('long', { atLeast: 1e10 }), /max-ttl-ms/);
  },

  async 'a signal stops the work, but keeps the lock'(scene) {
    const { redis, locks } = await scene.simple();
    const controller = new AbortController();
    const options = { signal: controller.signal };
    await locks.using('k', options, ignore);
    assert.equal(getEventListeners(controller.signal, 'abort').length, 0);
    await locks.using('k', options, async (signal) => {
      setImmediate(() => controller.abort(new RangeError()));
      await assert.rejects(sleep(LONG, null, { signal }), { name: 'AbortError' });
      assert.equal(await redis.exists('k'), 1);
    });
    await assert.rejects(locks.using('k', options, never), RangeError);
  },

  async 'a blocked event loop hides no loss'(scene) {
    const { server } = await scene.simple();
    const program = scene.withLocks({ port: server.port }, `
      import assert from 'node:assert/strict';
      const holds = await Promise.all([...'abcde'].map((key) => locks.acquire(key, { ttl: 5000, cooldown: ${LONG} })));
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5000);
      assert.ok(holds[0].signal.aborted && holds[1].signal.reason && holds[2].signal.error);
      assert.throws(() => holds[3].signal.throwIfAborted(), /expired/);
      await assert.rejects(holds[4].release(), /expired/);
      close();`);
    assert.equal(await program.ended, 0, program.output);
    assert.equal(await server.redis.dbsize(), 5, 'a lost lock keeps its cooldown');
  },

  async 'work that hangs on a frozen server does not hold the caller up'(scene) {
    const { server, locks } = await scene.simple();
    const done = locks.using('k', 1500, () => {
      server.program.child.kill('SIGSTOP');
      return server.redis.set('n', 1);
    });
    await assert.rejects(done, LostError);
  },

  async 'a loss keeps the error of the work'(scene) {
    const { redis, locks } = await scene.simple();
    const cause = new RangeError();
    const done = locks.using('k', () => redis.del('k').then(() => Promise.reject(cause)));
    await assert.rejects(done, { name: 'LostError', cause });
  },

  async 'a released lock keeps no memory'(scene) {
    const { port } = await scene.server();
    const program = scene.withLocks({ port }, `
      (await import('node:v8')).setFlagsFromString('--expose-gc');
      const gc = (await import('node:vm')).runInNewContext('gc');
      const signals = [];
      for (let n = 0; n < 200; n++) await locks.using('k' + n, (signal) => signals.push(new WeakRef(signal)));
      await new Promise(setImmediate).then(() => gc());
      process.exit(signals.filter((signal) => signal.deref()).length);`);
    assert.ok(Number(await program.ended) < 5 && !program.output, program.output);
  },

  async 'a released lock keeps no memory if its work has scheduled the next lock'(scene) {
    const { port } = await scene.server();
    const program = scene.withLocks({ port }, `
      (await import('node:v8')).setFlagsFromString('--expose-gc');
      const gc = (await import('node:vm')).runInNewContext('gc');
      const signals = [];
      function work(signal) {
        signals.push(new WeakRef(signal));
        setImmediate(async () => {
          await latest;
          if (signals.length < 200) return (latest = locks.using('k', work));
          await new Promise(setImmediate).then(() => gc());
          process.exit(signals.filter((signal) => signal.deref()).length);
        });
      }
      let latest = locks.using('k', work);`);
    const kept = Number(await program.ended);
    assert.ok(kept < 5 && !program.output, `${kept} locks are in memory. ${program.output}`);
  },
});

suite('tracing', {
  async 'extensions and checks run in the context of no other request'(scene) {
    const { port, redis } = await scene.server();
    const program = scene.withLocks({ port }, `
      const context = new (await import('node:async_hooks')).AsyncLocalStorage();
      const prototype = Object.getPrototypeOf(client);
      const { sendCommand } = prototype;
      prototype.sendCommand = function (command, ...rest) {
        console.log(command.name, command.args[0], 'in', context.getStore());
        return sendCommand.call(this, command, ...rest);
      };
      for (const key of ['a', 'b']) await context.run(key, () => locks.acquire(key));
      console.log('held');`);
    assert.ok(await program.prints(/held[^]*ping undefined in undefined/), program.output);
    await redis.del('b');
    assert.ok(await program.prints(/held[^]*ping[^]*EXTEND b/), program.output);
    assert.doesNotMatch(program.output, /EXTEND a in [^a]|EXTEND b in [^b]|ping undefined in [ab]/);
  },

  async 'only a request that has not ended is an open handle for Jest'(scene) {
    const program = scene.node(`
      import { createHook } from 'node:async_hooks';
      import { setImmediate as nextTurn } from 'node:timers/promises';
      const open = new Map();
      const init = (id, type, _, resource) => type === 'RedisLock' && open.set(id, resource);
      createHook({ init, destroy: (id) => open.delete(id) }).enable();
      const { MemoryLocks } = await import('redis-lock-client');
      const locks = new MemoryLocks();
      const hold = await locks.acquire('k');
      await locks.acquire('k', { wait: 0 }).catch(() => {});
      // Node calls the destroy hooks just before the immediates. After a pause of the process, a timer comes earlier.
      console.log(await nextTurn().then(() => open.size));
      await hold.release();
      console.log(await nextTurn().then(() => open.size));`);
    assert.equal(await program.ended, 0, program.output);
    assert.equal(program.output, '1\n0\n');
  },
}, ['ioredis']);

suite('nested locks', {
  async 'the loss of the outer lock stops inner waits and work'(scene) {
    const { redis, server, locks } = await scene.simple();
    await server.take('taken');
    const outer = await locks.acquire('outer');
    const inner = await outer.run(() => locks.acquire('inner'));
    const waiter = assert.rejects(outer.run(() => locks.using('taken', never)), LostError);
    await Promise.all([redis.del('outer'), waiter, aborted(inner.signal)]);
  },

  async 'released locks and locks of other clients enclose nothing'(scene) {
    const [{ locks }, other] = [await scene.simple(), await scene.simple()];
    await using hold = await locks.acquire('k');
    await hold.run(async () => {
      await other.locks.using('k', ignore);
      await hold.release();
      await locks.using('k', ignore);
    });
  },
});
