import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { mock } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, Redis } from 'ioredis';
import { createClient, createCluster, createSentinel } from 'redis';
import { Locks } from 'redis-lock-client';
import { connect, host, ignore } from './clients';
import { aborted, eventually, LONG, type Scene, type Server, suite, times } from './scene';

suite('connections', {
  async 'a refused connection for blocked requests is not tried again at every turn'(scene) {
    const { server, redis, locks } = await scene.simple();
    await locks.using('k', () => eventually('a subscription', async () => (await redis.pubsub('CHANNELS')).length));
    await redis.config('SET', 'maxclients', 1);
    const refusals = async () => Number(/rejected_connections:(\d+)/.exec(await redis.info('stats'))?.[1]);
    const began = performance.now();
    for (let turn = 0; turn < 20; turn++) {
      await server.take('k');
      const work = locks.using('k', ignore);
      await server.waiters('k', 1);
      await eventually('a refusal', refusals);
      await server.free('k');
      await work;
    }
    assert.ok((await refusals()) <= 1 + (performance.now() - began) / 5000);
  },

  async 'a cluster with keyPrefix, and a slot that is on its way'(scene) {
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
    for (const key of ['a', 'b', 'c', '{}', 'é}{']) await times(2, () => locks.using(key, () => sleep(10)));
    for (const { redis } of [low, high]) assert.doesNotMatch(await redis.info('errorstats'), /MOVED/);
    await assert.rejects(locks.acquire(['{a}', '{b}']), /CROSSSLOT/);
    const program = scene.withLocks(target, `await locks.acquire('{a}'); await locks.acquire('{b}'); close();`);
    assert.equal(await program.ended, 0, program.output);
    assert.deepEqual([await low.redis.dbsize(), await high.redis.dbsize()], [0, 0]);

    const slot = await low.redis.cluster('KEYSLOT', 'b');
    await high.redis.cluster('SETSLOT', slot, 'IMPORTING', await low.redis.cluster('MYID'));
    await low.redis.cluster('SETSLOT', slot, 'MIGRATING', await high.redis.cluster('MYID'));
    await times(3, () => locks.using('{b}', () => sleep(10)));
    assert.match(await low.redis.info('errorstats'), /ASK/);
  },

  async 'keyPrefix, and the order of requests and of guarded commands'(scene) {
    const { port, redis } = await scene.server();
    const locks = await scene.locks({ port, keyPrefix: 'app:' });
    const numbers = Array.from({ length: 50 }, (_, index) => String(index));
    await locks.using(['a', 'b'], (_, token) => Promise.all(numbers.map((n) => locks.guard('b', token, 'RPUSH', 'x', n))));
    await Promise.all(numbers.map((n) => locks.using('k', (_, token) => locks.guard('k', token, 'RPUSH', 'y', n))));
    for (const key of ['app:x', 'app:y']) assert.deepEqual(await redis.lrange(key, 0, -1), numbers);
  },

  async 'a release does not overtake a guarded command'(scene) {
    const { locks } = await scene.simple();
    const hold = await locks.acquire('k');
    assert.deepEqual(await Promise.all([hold.guard('INCR', 'n'), hold.release()]), [1, undefined]);
  },

  async 'a request and a guarded command get past connections that a proxy has forgotten'(scene) {
    const server = await scene.server();
    const sockets: Socket[] = [];
    const unchecked = new Set<Socket>();
    const proxy = createServer((near) => {
      const far = createConnection(server.port, host).on('error', ignore);
      sockets.push(near.on('error', ignore), far);
      near.pipe(far).pipe(near);
      near.on('close', () => unchecked.delete(near)).on('data', (data) => {
        if (data.includes('LOCK.')) unchecked.add(near);
        else if (/ping/i.test(String(data))) unchecked.delete(near);
      });
    });
    scene.cleanups.push(() => proxy.close(), () => sockets.forEach((socket) => socket.destroy()));
    await once(proxy.listen(0, host), 'listening');
    const locks = await scene.locks({ port: (proxy.address() as AddressInfo).port }, { wait: 0 });
    const token = await server.take('k');
    const both = () => Promise.all([locks.guard('k', token, 'INCR', 'n'), locks.using('free', () => true)]);
    await both();
    // A SUBSCRIBE without a reply would end the idle connections before their checks.
    await eventually('the package has subscribed', async () => (await server.redis.pubsub('CHANNELS')).length > 0);
    await both();
    for (const socket of sockets) socket.unpipe().resume();
    await eventually('the used connections are checked', () => unchecked.size === 0);
    assert.deepEqual(await both(), [3, true]);
  },

  async 'guard gives up on a frozen server, and then uses a new connection'(scene) {
    const { server, locks } = await scene.simple();
    const token = await server.take('k');
    const write = () => locks.guard('k', token, 'SET', 'n', 1);
    await write();
    server.program.child.kill('SIGSTOP');
    await assert.rejects(write(), /does not answer/);
    server.program.child.kill('SIGCONT');
    await write();
  },

  async 'the name of a sentinel is tried again when the resolver has returned, and rarely before'(scene) {
    const server = await scene.server();
    const { port } = await scene.bareServer(`sentinel monitor main ${host} ${server.port} 1`);
    const nodes = JSON.stringify([host, 'hangs.test', 'fails.test'].map((host) => ({ host, port })));
    const clients = {
      'ioredis': `new (await import('ioredis')).Redis({ name: 'main', sentinels: ${nodes} })`,
      'node-redis': `await (await import('redis')).createSentinel({ name: 'main', sentinelRootNodes: ${nodes} }).connect()`,
    };
    const program = scene.node(`
      import dns from 'node:dns';
      import { setTimeout as sleep } from 'node:timers/promises';
      import { Locks } from 'redis-lock-client';
      const client = ${clients[scene.library]};
      const lookups = { 'hangs.test': 0, 'fails.test': 0 };
      dns.lookup = (name, options, done) => {
        lookups[name]++;
        if (name === 'fails.test') setTimeout(done, 3300, Object.assign(new Error(), { syscall: 'getaddrinfo' }));
      };
      await new Locks(client).using('k', async () => {
        while (lookups['fails.test'] < 4) await sleep(100);
      });
      console.log('hanging lookups:', String(lookups['hangs.test']));`);
    await program.prints(/lookups: \d/);
    assert.match(program.output, /lookups: [12]\n/);
  },

  async 'a server that has never replied'(scene) {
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

  async 'close() names itself in the loss, and leaves only the client'(scene) {
    const { redis, locks } = await scene.simple();
    const hold = await locks.acquire('k');
    await locks.close();
    await assert.rejects(hold.release(), /LostError: .*closed/);
    await eventually('only the two clients stay', async () => /connected_clients:2\r/.test(await redis.info()));
    assert.equal(await redis.exists('k'), 1);
  },
});

suite('node-redis', {
  async 'providers of credentials'(scene) {
    const { port } = await scene.server('user default on nopass ~* +@all -lock.acquire', 'user app on >pw ~* &* +@all');
    const login = { username: 'app', password: 'pw' };
    let subscribers = 0;
    const subscribe = () => Promise.resolve([login, (subscribers++, { dispose: () => subscribers-- })] as never);
    for (const credentialsProvider of [
      { type: 'async-credentials-provider', credentials: () => Promise.resolve(login) },
      { type: 'streaming-credentials-provider', subscribe, onReAuthenticationError: ignore },
    ] as const) {
      const client = await createClient({ socket: { host, port }, credentialsProvider }).connect();
      scene.cleanups.push(() => client.destroy());
      await using locks = new Locks(client);
      await times(2, () => locks.using('k', () => sleep(100)));
    }
    await eventually('only the client stays subscribed', () => subscribers === 1);
  },

  async 'nodeAddressMap applies to a new master of a cluster'(scene) {
    const settings = ['cluster-enabled yes', 'cluster-port {port2}', 'repl-diskless-sync-delay 0'];
    const announced = ['cluster-announce-hostname announced.invalid', 'cluster-preferred-endpoint-type hostname'];
    const [old, next] = [await scene.server(...settings, ...announced), await scene.server(...settings, ...announced)];
    await old.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
    await old.redis.call('CLUSTER', 'MEET', host, next.port, next.port + 1);
    const id = await old.redis.cluster('MYID');
    await eventually('a replica', () => next.redis.cluster('REPLICATE', id).catch(ignore));
    await eventually('the replica follows', async () => (await next.redis.role())[3] === 'connected');
    await eventually('the master knows it', async () => String(await old.redis.cluster('NODES')).includes('slave'));
    await eventually('the cluster is up', async () => (await old.redis.cluster('INFO')).includes('state:ok'));
    const nodeAddressMap = (address: string) => ({ host, port: Number(address.split(':')[1]) });
    const client = createCluster({ rootNodes: [{ socket: { host, port: old.port } }], nodeAddressMap });
    await client.on('error', ignore).connect();
    scene.cleanups.push(() => client.destroy());
    await next.redis.cluster('FAILOVER');
    await eventually('the old master steps down', async () => (await old.redis.role())[0] === 'slave');
    assert.equal(await new Locks(client).using('k', { wait: 20_000 }, () => next.redis.exists('k')), 1);
  },
}, ['node-redis']);

suite('cluster', {
  async 'the client times out while it looks for the slots'(scene) {
    const settings = ['cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`];
    const { port, redis, program } = await scene.server(...settings);
    await redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
    await eventually('the cluster is up', async () => (await redis.cluster('INFO')).includes('state:ok'));
    program.child.kill('SIGSTOP');
    const client = new Cluster([{ host, port }]);
    scene.cleanups.push(() => client.disconnect());
    client.on('error', ignore).once('close', () => program.child.kill('SIGCONT'));
    assert.equal(await new Locks(client).using('k', () => 'done'), 'done');
  },
}, ['ioredis']);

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

  async 'the first lock waits if the client has become ready after new Locks'(scene) {
    const master = await scene.server();
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    const client = new Redis({ name: 'main', sentinels: [{ host, port: sentinel.port }] }).on('error', ignore);
    scene.cleanups.push(() => client.disconnect());
    const locks = new Locks(client);
    const listeners = client.listenerCount('ready');
    for (let count = 0; count < 20; count++) new Locks(client);
    assert.equal(client.listenerCount('ready'), listeners);
    await client.ping();
    await master.kill();
    const signal = AbortSignal.timeout(1000);
    await assert.rejects(locks.acquire('k', { signal }), (error) => error === signal.reason);
  },

  async 'the sentinel has a password of its own, and locks go on without it'(scene) {
    const master = await scene.server('user app on >pw ~* &* +@all');
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 1`, 'requirepass other');
    const login = { username: 'app', password: 'pw', sentinelPassword: 'other', db: 2 };
    const client = new Redis({ name: 'main', sentinels: [{ host, port: sentinel.port }], ...login });
    scene.cleanups.push(() => client.disconnect());
    const locks = new Locks(client.on('error', ignore));
    await client.ping();
    await locks.using('k', async () => assert.equal(await client.exists('k'), 1));
    await sentinel.kill();
    await master.redis.call('CLIENT', 'KILL', 'USER', 'app');
    await locks.using('k', ignore);
  },
}, ['ioredis']);

suite('Sentinel in trouble', {
  async 'the first lock waits for the successor of a crashed master'(scene) {
    const [master, successor] = [await scene.server(), await scene.server()];
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    const { client, close } = await connect(scene.library, { kind: 'sentinel', port: sentinel.port });
    scene.cleanups.push(close);
    if (client instanceof Redis) await client.ping();
    const locks = new Locks(client);
    await master.kill();
    const failOver = async () => {
      await sleep(500);
      await Promise.all([
        sentinel.redis.call('SENTINEL', 'REMOVE', 'main'),
        sentinel.redis.call('SENTINEL', 'MONITOR', 'main', host, successor.port, 2),
      ]);
    };
    const [result] = await Promise.all([locks.using('k', { wait: 20_000 }, () => 'done'), failOver()]);
    assert.equal(result, 'done');
  },
});

suite('Sentinel with node-redis', {
  async "the first lock does not wait for the user's client to find a master"(scene) {
    const master = await scene.server('user app on >pw ~* &* +@all');
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    const { client, close } = await connect(scene.library, { kind: 'sentinel', port: sentinel.port, username: 'app', password: 'pw' });
    scene.cleanups.push(close);
    const locks = new Locks(client);
    // The sentinel now takes the master for down. node-redis looks for another one, as it does during a failover.
    await master.redis.call('ACL', 'SETUSER', 'default', '-ping');
    await sentinel.redis.call('SENTINEL', 'SET', 'main', 'down-after-milliseconds', 100);
    const connections = async () => Number(/total_connections_received:(\d+)/.exec(await sentinel.redis.info('stats'))?.[1]);
    await eventually('the master counts as down', () => sentinel.program.output.includes('+sdown master'));
    const before = await connections();
    await eventually('the client asks the sentinel', async () => (await connections()) > before);
    // node-redis looks for 16 s.
    assert.equal(await locks.using('k', { wait: 10_000 }, () => 'done'), 'done');
  },

  async 'a new Locks shares no loan from a pool of several'(scene) {
    const master = await scene.server();
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    for (const pool of [{ masterPoolSize: 2 }, { masterPoolSize: 2, reserveClient: true }, { masterPoolSize: 1 }]) {
      const client = createSentinel({ name: 'main', sentinelRootNodes: [{ host, port: sentinel.port }], ...pool });
      await client.on('error', ignore).connect();
      scene.cleanups.push(() => client.destroy());
      // The loss of connections shows only before node-redis 6.4, so this watches the way of the loan.
      const use = mock.method(client, 'use');
      const locks = new Locks(client);
      await client.get('settings');
      assert.equal(use.mock.callCount(), pool.masterPoolSize > 1 && !pool.reserveClient ? 1 : 0);
      await locks.using('k', ignore);
    }
  },

  async 'a Locks that is created without a master leaves the client alone'(scene) {
    const master = await scene.server();
    const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    const client = createSentinel({ name: 'main', sentinelRootNodes: [{ host, port: sentinel.port }] });
    await client.on('error', ignore).connect();
    await master.kill();
    await eventually('the client has lost its master', () => !client.getMasterNode());
    sentinel.program.child.kill('SIGSTOP');
    new Locks(client);
    await sleep(300);
    // If the client were looking for a master, this would wait for the frozen sentinel.
    const end = client.destroy().then(() => 'ended');
    assert.equal(await Promise.race([end, sleep(10_000, 'still running', { ref: false })]), 'ended');
  },
}, ['node-redis']);

/** Kills the server of a holder, and blocks the event loop past the client's next attempt to connect. */
async function stallInOutage(scene: Scene, server: Server, client: Redis | Cluster): Promise<void> {
  scene.cleanups.push(() => client.disconnect());
  client.on('error', ignore);
  const hold = await new Locks(client).acquire('k', { ttl: LONG });
  await client.ping();
  let attempts = 0;
  client.on('reconnecting', () => {
    attempts++;
    // Node runs timers of equal length together. So an attempt without a stall changes their order in the next one.
    if (attempts % 2 === 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250);
  });
  await server.kill();
  await eventually('two stalls have passed', () => attempts > 4);
  hold.signal.throwIfAborted();
}

const constantDelay = () => 100;

// Each test has its own suite, because the tests of one suite would stall each other.
suite('a stall while a client reconnects', {
  async 'loses no lock'(scene) {
    const server = await scene.server();
    await stallInOutage(scene, server, new Redis({ host, port: server.port, retryStrategy: constantDelay }));
  },
}, ['ioredis']);

suite('a stall while a client of Sentinel reconnects', {
  async 'loses no lock'(scene) {
    const master = await scene.server();
    const { port } = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 2`);
    await stallInOutage(scene, master, new Redis({ name: 'main', sentinels: [{ host, port }], retryStrategy: constantDelay }));
  },
}, ['ioredis']);

suite('a stall while a client of a cluster reconnects', {
  async 'loses no lock'(scene) {
    const server = await scene.server('cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`);
    await server.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
    await eventually('the cluster is up', async () => (await server.redis.cluster('INFO')).includes('state:ok'));
    await stallInOutage(scene, server, new Cluster([{ host, port: server.port }], { clusterRetryStrategy: constantDelay }));
  },
}, ['ioredis']);

suite('shared writes', {
  async 'releases do not wait for code that blocks'(scene) {
    const { server } = await scene.simple();
    const program = scene.withLocks({ port: server.port }, `
      const holds = await Promise.all([...'abcd'].map((key) => locks.acquire(key, { ttl: ${LONG} })));
      console.log('held');
      for (const key of 'ijk') void locks.acquire(key);
      for (const hold of holds) void hold.release();
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${LONG});`);
    await eventually('the program holds its locks', () => program.output.includes('held'));
    await eventually('the locks are free', async () => (await server.redis.exists(...'abcd')) === 0);
  },

  async 'requests leave in the turn from which their silence counts'(scene) {
    const { server } = await scene.simple();
    const program = scene.withLocks({ port: server.port }, `
      await locks.acquire('first');
      await new Promise((resolve) => setTimeout(resolve));
      setImmediate(() => {
        setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${LONG}));
        for (const key of 'bcd') void locks.acquire(key);
      });
      void locks.acquire('a');
      console.log('asks');`);
    await eventually('the program asks', () => program.output.includes('asks'));
    await eventually('the server has all requests', async () => (await server.redis.exists(...'abcd')) === 4);
  },

  async 'a lone update does not wait for code that blocks'(scene) {
    const { server } = await scene.simple();
    const program = scene.withLocks({ port: server.port }, `
      await locks.acquire('first');
      void locks.update('k', [['GET', 'a'], ['GET', 'b']], () => []);
      console.log('asks');
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${LONG});`);
    await eventually('the program asks', () => program.output.includes('asks'));
    await eventually('both reads have run', async () => /lock.guard:calls=2,/.test(await server.redis.info('commandstats')));
  },
}, ['ioredis']);
