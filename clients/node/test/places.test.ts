// Each way in which a program can change the address, the database or the keys of its client. The package's commands
// must go where the program's own go, or its locks must be refused. A decoy waits at the unchanged address.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import { createClientPool, createMultiDbClient, createMultiDbClientPool, createMultiDbCluster, createMultiDbSentinel } from 'redis';
import { Locks } from 'redis-lock-client';
import { host, ignore, type Library } from './clients';
import { eventually, LONG, type Program, type Scene, type Server, suite } from './scene';

const HAS_IPV6 = Object.values(networkInterfaces()).flat().some((it) => it?.address === '::1');
const CLUSTER = ['cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`];
// A busy machine can miss the default of 1 s. ioredis then tries again, but prints an error.
const PATIENT_SLOTS = `slotsRefreshTimeout: ${LONG}`;
const IMPORTS = {
  'ioredis': `import { AbstractConnector, Cluster, Command, Redis, SentinelConnector } from 'ioredis';`,
  'node-redis': `import { createClient, createCluster, createSentinel } from 'redis';`,
};

const at = ({ port }: { port: number }) => `{ host: '${host}', port: ${port} }`;
const urlOf = ({ port }: Server, path = '') => `'redis://${host}:${port}${path}'`;
const mapOf = (from: Server, to: Server) => `{ '${host}:${from.port}': ${at(to)} }`;
const pair = (scene: Scene) => Promise.all([scene.server(), scene.server()]);
const sentinelOf = (scene: Scene, master: Server) => scene.bareServer(`sentinel monitor main ${host} ${master.port} 1`);

async function cluster(scene: Scene, ...settings: string[]): Promise<Server> {
  const node = await scene.server(...CLUSTER, ...settings);
  await node.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
  await eventually('the cluster is up', async () => (await node.redis.cluster('INFO')).includes('state:ok'));
  return node;
}

/** Forwards connections to the server. `clients` has the near ends. */
async function proxy(scene: Scene, server: Server, port = 0, address = host): Promise<{ port: number; clients: Set<Socket> }> {
  const clients = new Set<Socket>();
  const listener = createServer((near) => {
    const far = createConnection(server.port, host).on('error', ignore);
    clients.add(near.on('error', ignore).on('close', () => (clients.delete(near), far.destroy())));
    near.pipe(far).pipe(near);
  });
  scene.cleanups.push(() => listener.close(), () => clients.forEach((socket) => socket.destroy()));
  await once(listener.listen(port, address), 'listening');
  return { port: (listener.address() as AddressInfo).port, clients };
}

/** Runs code that has `client` and `locks`, in another process. */
function run(scene: Scene, client: string, code: string): Program {
  return scene.node(`
    import dns from 'node:dns';
    import { once } from 'node:events';
    import { connect } from 'node:net';
    import { Locks } from 'redis-lock-client';
    ${IMPORTS[scene.library]}
    const client = ${client};
    ${scene.library === 'node-redis' ? 'await client.connect();' : ''}
    const locks = new Locks(client, { ttl: ${LONG} });
    ${code}
    process.exit();`);
}

interface Place {
  real: Server;
  decoy?: Server;
  db?: number;
  prefix?: string;
  /** What the program prints, if its exit may leave the locks. */
  atExit?: RegExp;
}

/** Checks the place of a wait, its subscription, a guard, a commit, an extension, a release and the exit. */
async function follows(scene: Scene, client: string, { real, decoy, db, prefix = '', atExit }: Place): Promise<void> {
  const { redis } = real;
  if (db) await redis.select(db);
  await real.take(`${prefix}{k}`);
  const program = run(scene, client, `
    await client.set('{k}own', '1');
    const hold = await locks.acquire('{k}');
    await hold.guard('COPY', '{k}own', '{k}guarded');
    await hold.commit([['MSET', '{k}a', 1, '{k}b', 2], ['RENAME', '{k}a', '{k}c']]);
    await hold.release();
    await locks.acquire('{k}exit');
    await locks.acquire('{k}short', { ttl: 4500 });
    await once(process.stdin.resume(), 'end');`);
  const sees = (what: string, condition: () => Promise<unknown>) => eventually(what, () => {
    assert.equal(program.child.exitCode, null, program.output);
    return condition();
  });
  await sees('a waiter', async () => (await real.info(`${prefix}{k}`, 'waiters')) === 1);
  await sees('a subscription', async () => /cmdstat_s?subscribe/.test(await redis.info('commandstats')));
  await real.free(`${prefix}{k}`);
  await sees('the last lock', () => redis.exists(`${prefix}{k}short`));
  await redis.config('RESETSTAT');
  await sees('an extension', async () => (await redis.info('commandstats')).includes('lock.extend'));
  program.child.stdin.end();
  assert.equal(await program.ended, 0, program.output);
  assert.match(program.output, atExit ?? /^$/);
  const keys = (await redis.keys('*')).filter((key) => !atExit || !/exit|short/.test(key));
  assert.deepEqual(keys.sort(), ['b', 'c', 'guarded', 'own'].map((key) => `${prefix}{k}${key}`));
  if (decoy) assert.doesNotMatch(await decoy.redis.info('commandstats'), /cmdstat_lock/);
}

const REFUSAL = /^LockError: your client does not see the lock .?\{k\}, so it uses another server, database or key name/;

/** Checks that each lock is refused and released after `change`, also in a burst. */
async function refuses(scene: Scene, { redis }: Server, client: string, change = ''): Promise<void> {
  const program = run(scene, client, `
    await client.ping();
    ${change};
    const lock = (options) => locks.using('{k}', options, () => console.log('the work has run')).catch(String);
    const errors = await Promise.all([lock({ shared: true }), lock({ shared: true })]);
    for (let turn = 0; turn < 5; turn++) errors.push(await lock({ atLeast: ${LONG} }));
    console.log(errors.join('\\n'));`);
  assert.equal(await program.ended, 0, program.output);
  for (const line of program.output.trim().split('\n')) assert.match(line, REFUSAL);
  assert.deepEqual(await redis.keys('*'), []);
}

const choose = (scene: Scene, clients: Record<Library, string>) => clients[scene.library];

suite('the place of the commands', {
  async 'a Unix socket'(scene) {
    const path = join(scene.folder(), 'socket');
    const [real, decoy] = await Promise.all([scene.server(`unixsocket ${path}`), scene.server()]);
    const socket = `{ ...${at(decoy)}, path: '${path}' }`;
    await follows(scene, choose(scene, { 'ioredis': `new Redis(${socket})`, 'node-redis': `createClient({ socket: ${socket} })` }), { real, decoy });
  },

  async 'a URL with a database, and keyPrefix'(scene) {
    const real = await scene.server();
    await follows(scene, choose(scene, {
      'ioredis': `new Redis(${urlOf(real, '/3')}, { keyPrefix: Buffer.from('é:') })`,
      'node-redis': `createClient({ url: ${urlOf(real, '/3')}, keyPrefix: Buffer.from('é:') })`,
    }), { real, db: 3, prefix: 'é:' });
  },

  async family(scene, context) {
    if (!HAS_IPV6) return context.skip('this machine lacks ::1');
    const [real, decoy] = await pair(scene);
    await proxy(scene, real, decoy.port, '::1');
    // Not every machine has an IPv6 address for localhost. The thread of the exit lacks this one, so it may free nothing.
    const resolver = `dns.lookup = (name, { family }, done) => done(null, ...(family === 6 ? ['::1', 6] : ['${host}', 4]))`;
    const socket = `{ host: 'localhost', port: ${decoy.port}, family: 6 }`;
    const client = choose(scene, { 'ioredis': `new Redis(${socket})`, 'node-redis': `createClient({ socket: ${socket} })` });
    await follows(scene, `(${resolver}, ${client})`, { real, decoy, atExit: /^$/ });
  },

  async 'Sentinel with a map as an object, a database and keyPrefix'(scene) {
    const [real, decoy] = await pair(scene);
    const common = `name: 'main', keyPrefix: 'app:'`;
    const nodes = `[${at(await sentinelOf(scene, decoy))}]`;
    await follows(scene, choose(scene, {
      'ioredis': `new Redis({ ${common}, sentinels: ${nodes}, natMap: ${mapOf(decoy, real)}, db: 3 })`,
      'node-redis': `createSentinel({ ${common}, sentinelRootNodes: ${nodes}, nodeAddressMap: ${mapOf(decoy, real)}, nodeClientOptions: { database: 3 } })`,
    }), { real, decoy, db: 3, prefix: 'app:' });
  },

  async 'Sentinel with a map as a function, which only node-redis applies to the listed sentinels'(scene) {
    const [real, decoy] = await pair(scene);
    const sentinel = await sentinelOf(scene, decoy);
    const unused = await scene.bareServer();
    const [listed, mapped] = scene.library === 'ioredis' ? [sentinel, unused] : [unused, sentinel];
    const map = `(address) => ({ ...${mapOf(decoy, real)}, ...${mapOf(listed, mapped)} })[address]`;
    await follows(scene, choose(scene, {
      'ioredis': `new Redis({ name: 'main', sentinels: [${at(listed)}], natMap: ${map} })`,
      'node-redis': `createSentinel({ name: 'main', sentinelRootNodes: [${at(listed)}], nodeAddressMap: ${map} })`,
    }), { real, decoy });
    assert.match(await unused.redis.info('stats'), /total_connections_received:1\r/);
  },

  async 'a cluster with a map as an object, and keyPrefix among the options of its nodes'(scene) {
    const decoy = await scene.server();
    const real = await cluster(scene, `cluster-announce-port ${decoy.port}`);
    await follows(scene, choose(scene, {
      'ioredis': `new Cluster([${at(real)}], { ${PATIENT_SLOTS}, natMap: ${mapOf(decoy, real)}, redisOptions: { keyPrefix: 'app:' } })`,
      'node-redis': `createCluster({ rootNodes: [{ socket: ${at(real)} }], nodeAddressMap: ${mapOf(decoy, real)}, defaults: { keyPrefix: 'app:' } })`,
    }), { real, decoy, prefix: scene.library === 'ioredis' ? 'app:' : '' });
  },

  async 'a cluster with a map as a function, and a redirection'(scene) {
    const decoy = await scene.server();
    const [old, real] = await Promise.all([cluster(scene), scene.server(...CLUSTER, `cluster-announce-port ${decoy.port}`)]);
    await old.redis.call('CLUSTER', 'MEET', host, real.port, real.port + 1);
    const [oldId, realId] = [await old.redis.cluster('MYID'), await real.redis.cluster('MYID')];
    const slot = await old.redis.cluster('KEYSLOT', 'k');
    await eventually('the node has joined', async () => (await real.redis.cluster('INFO')).includes('state:ok'));
    await real.redis.cluster('SETSLOT', slot, 'IMPORTING', oldId);
    await eventually('the slot is on its way', () => old.redis.cluster('SETSLOT', slot, 'MIGRATING', realId).catch(ignore));
    const map = `(address) => (${mapOf(decoy, real)})[address]`;
    const program = run(scene, choose(scene, {
      'ioredis': `new Cluster([${at(old)}], { natMap: ${map} })`,
      'node-redis': `createCluster({ rootNodes: [{ socket: ${at(old)} }], nodeAddressMap: ${map} })`,
    }), `await locks.using('k', () => {});`);
    assert.equal(await program.ended, 0, program.output);
    assert.match(await real.redis.info('commandstats'), /lock\.release/);
    assert.doesNotMatch(await decoy.redis.info('commandstats'), /cmdstat_lock/);
  },

  async 'a notification of maintenance moves the connections'(scene) {
    const real = await scene.server();
    const old = await proxy(scene, real);
    const program = run(scene, choose(scene, { 'ioredis': `new Redis(${at(old)})`, 'node-redis': `createClient({ socket: ${at(old)} })` }), `
      await client.ping();
      const hold = await locks.acquire('k');
      await hold.guard('INCR', 'n');
      console.log('held');
      await once(process.stdin.resume(), 'end');
      await client.incr('n');
      await hold.commit([['INCR', 'n']]);
      await hold.release();`);
    assert.ok(await program.prints(/held/), program.output);
    await eventually('a subscription', async () => (await real.redis.pubsub('CHANNELS')).length);
    const target = `${host}:${real.port}`;
    for (const socket of old.clients) socket.write(`>4\r\n$6\r\nMOVING\r\n:1\r\n:60\r\n$${target.length}\r\n${target}\r\n`);
    // ioredis moves no connection that has a subscription.
    await eventually('the connections have moved', () => old.clients.size <= 1);
    let late = '';
    for (const socket of old.clients) socket.on('data', (data) => (late += String(data)));
    program.child.stdin.end();
    assert.equal(await program.ended, 0, program.output);
    assert.deepEqual([await real.redis.get('n'), await real.redis.exists('k')], ['3', 0]);
    assert.doesNotMatch(late, /LOCK\./);
  },

  async 'a cluster whose client renames keys is refused'(scene) {
    const node = await cluster(scene);
    await refuses(scene, node, choose(scene, {
      'ioredis': `new Cluster([${at(node)}], { ${PATIENT_SLOTS} })`,
      'node-redis': `createCluster({ rootNodes: [{ socket: ${at(node)} }] })`,
    }), `const { set } = client; client.set = (key, ...rest) => set.call(client, 'app:' + key, ...rest)`);
  },

  async 'with keyPrefix, a command with unknown keys is not sent'(scene) {
    const { port, redis } = await scene.server();
    await using hold = await (await scene.locks({ port, keyPrefix: 'app:' })).acquire('k', LONG);
    await assert.rejects(hold.commit([['SET', 'a', 1], ['FUTURE.SET', 'b', 1]]), /keys of future.set are unknown/);
    assert.doesNotMatch(await redis.info('commandstats'), /lock\.commit/);
  },

  async 'a SELECT is refused, also with Sentinel'(scene) {
    const server = await scene.server();
    const nodes = `[${at(await sentinelOf(scene, server))}]`;
    await refuses(scene, server, choose(scene, {
      'ioredis': `new Redis({ name: 'main', sentinels: ${nodes} })`,
      'node-redis': `createSentinel({ name: 'main', sentinelRootNodes: ${nodes} })`,
    }), choose(scene, { 'ioredis': 'await client.select(3)', 'node-redis': `await client.sendCommand(false, ['SELECT', '3'])` }));
  },
});

suite('the place of the commands with ioredis', {
  async 'a Connector'(scene) {
    const [real, decoy] = await pair(scene);
    const Connector = `class extends AbstractConnector {
      async connect() {
        this.connecting = true;
        return (this.stream = connect(${at(real)}));
      }
    }`;
    await follows(scene, `new Redis({ ...${at(decoy)}, Connector: ${Connector} })`, { real, decoy, atExit: /^$/ });
  },

  async 'a Connector that asks the sentinels gets no lock'(scene) {
    const [real, decoy] = await pair(scene);
    const Connector = `class extends SentinelConnector { resolveMaster = async () => (${at(real)}) }`;
    const client = `new Redis({ name: 'main', sentinels: [${at(await sentinelOf(scene, decoy))}], Connector: ${Connector} })`;
    const program = run(scene, client, `await locks.acquire('k', { wait: 0 });`);
    assert.equal(await program.ended, 1, program.output);
    assert.match(program.output, /LockError/);
    assert.doesNotMatch(await decoy.redis.info('commandstats'), /cmdstat_lock/);
  },

  async 'Sentinel ignores path'(scene) {
    const path = join(scene.folder(), 'socket');
    const [real, decoy] = await Promise.all([scene.server(), scene.server(`unixsocket ${path}`)]);
    await follows(scene, `new Redis({ name: 'main', sentinels: [${at(await sentinelOf(scene, real))}], path: '${path}' })`, { real, decoy });
  },

  async 'Sentinel applies family only to the sentinels'(scene, context) {
    if (!HAS_IPV6) return context.skip('this machine lacks ::1');
    const [real, decoy] = await pair(scene);
    await proxy(scene, decoy, real.port, '::1');
    const resolver = `dns.lookup = (name, { family, all }, done) => {
      const found = family === 6 ? { address: '::1', family } : { address: '${host}', family: 4 };
      return all ? done(null, [found]) : done(null, found.address, found.family);
    }`;
    const natMap = `() => ({ host: 'localhost', port: ${real.port} })`;
    const client = `new Redis({ name: 'main', sentinels: [${at(await sentinelOf(scene, real))}], family: 6, natMap: ${natMap} })`;
    await follows(scene, `(${resolver}, ${client})`, { real, decoy });
  },

  async 'a cluster with resolveSrv and dnsLookup'(scene) {
    const real = await cluster(scene);
    await follows(scene, `new Cluster(['service.invalid'], {
      ${PATIENT_SLOTS},
      useSRVRecords: true,
      resolveSrv: (name, done) => done(null, [{ name: 'node.invalid', port: ${real.port}, priority: 1, weight: 1 }]),
      dnsLookup: (name, done) => done(null, '${host}'),
    })`, { real });
  },

  async 'a later keyPrefix is refused'(scene) {
    const server = await scene.server();
    await refuses(scene, server, `new Redis(${at(server)})`, `client.options.keyPrefix = 'app:'`);
  },

  async 'an argument transformer is refused'(scene) {
    const server = await scene.server();
    const transform = `Command.setArgumentTransformer('set', ([key, ...rest]) => ['app:' + key, ...rest])`;
    await refuses(scene, server, `new Redis(${at(server)})`, transform);
  },
}, ['ioredis']);

suite('the place of the commands with node-redis', {
  async 'socket.lookup'(scene, context) {
    if (!HAS_IPV6) return context.skip('this machine lacks ::1');
    const [real, decoy] = await pair(scene);
    await proxy(scene, real, decoy.port, '::1');
    const lookup = `(name, { all }, done) => (all ? done(null, [{ address: '::1', family: 6 }]) : done(null, '::1', 6))`;
    const client = `createClient({ socket: { host: 'localhost', port: ${decoy.port}, lookup: ${lookup} } })`;
    await follows(scene, client, { real, decoy, atExit: /stay until their leases expire/ });
  },

  async 'a keyPrefix that is no text is refused'(scene) {
    const server = await scene.server();
    await refuses(scene, server, `createClient({ socket: ${at(server)}, keyPrefix: Buffer.from([0xff]) })`);
  },

  async 'a database is refused if the URL names database 0'(scene) {
    const server = await scene.server();
    await refuses(scene, server, `createClient({ url: ${urlOf(server, '/0')}, database: 3 })`);
  },

  async 'pools and multi-database clients are refused'(scene) {
    const socket = { host, port: (await scene.server()).port };
    assert.throws(() => new Locks(createClientPool({ socket }) as never), /not an array, a pool/);
    const expectRefusal = ({ client }: { client: unknown }) => assert.throws(() => new Locks(client as never), /two holders: pass a client/);
    expectRefusal(createMultiDbClient({ databases: [{ options: { socket } }] }));
    expectRefusal(createMultiDbClientPool({ databases: [{ options: { socket } }] }));
    expectRefusal(createMultiDbCluster({ databases: [{ options: { rootNodes: [{ socket }] } }] }));
    expectRefusal(createMultiDbSentinel({ databases: [{ options: { name: 'main', sentinelRootNodes: [socket] } }] }));
  },
}, ['node-redis']);
