// The replies of guarded reads arrive whole.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { type Hold, Locks, LostError, type Write } from 'redis-lock-client';
import { host, ignore } from './clients';
import { eventually, LONG, type Scene, suite } from './scene';

const BINARY = Buffer.from([0xff, 0, 13, 10, 0xc3]);
const LARGE = 'é123456789\r\n'.repeat(100_000);
const DECOYS = ['message', '-STALE the token is not live', `MOVED 1 ${host}:1`];
const ENTRIES = [['1-1', ['field', 'value']]];

const WRITES: Write[] = [
  ['MSET', '{k}empty', '', '{k}binary', BINARY, '{k}large', LARGE, '{k}stale', 'STALE 1', '{k}big', '9223372036854775807'],
  ['HSET', '{k}hash', 'field', 'value'],
  ['HSET', '{k}bytes', BINARY, BINARY],
  ['SADD', '{k}set', 'a'],
  ['ZADD', '{k}scores', 1.5, 'a'],
  ['RPUSH', '{k}decoys', ...DECOYS],
  ['XADD', '{k}stream', '1-1', 'field', 'value'],
  ['BITFIELD', '{k}bits', 'SET', 'i64', 0, Number.MAX_SAFE_INTEGER],
];

const REPLIES = {
  'GET {k}missing': null,
  'EXISTS {k}missing': 0,
  'SMEMBERS {k}missing': [],
  'GET {k}empty': '',
  'GET {k}large': LARGE,
  'GET {k}stale': 'STALE 1',
  'GET {k}big': '9223372036854775807',
  'LRANGE {k}decoys 0 -1': DECOYS,
  'MGET {k}missing {k}empty': [null, ''],
  'SMEMBERS {k}set': ['a'],
  'XRANGE {k}stream - +': ENTRIES,
  'BITFIELD_RO {k}bits GET i64 0': [Number.MAX_SAFE_INTEGER],
  'GET {k}binary': BINARY.toString(),
  'getBuffer {k}binary': BINARY,
  'GETBuffer {k}missing': null,
  'typeBuffer {k}set': Buffer.from('set'),
  'mgetBuffer {k}binary {k}missing {k}empty': [BINARY, null, Buffer.alloc(0)],
  'hgetallBuffer {k}bytes': [BINARY, BINARY],
};

/** Commands whose keys are not simply the first argument. Each reply would differ if a key lacked its prefix. */
const ODD_KEYS = {
  'EXISTS {k}set {k}hash': 2,
  'LCS {k}big {k}big LEN': 19,
  'SINTERCARD 2 {k}set {k}set LIMIT 5': 1,
  'ZUNION 2 {k}missing {k}scores WEIGHTS 1 2': ['a'],
  'ZINTER 2 {k}scores {k}scores': ['a'],
  'ZINTERCARD 2 {k}scores {k}scores': 1,
  'ZDIFF 2 {k}set {k}scores': [],
  'OBJECT REFCOUNT {k}hash': 1,
  'SORT_RO {k}set ALPHA': ['a'],
};

const read = (hold: Hold, command: string) => hold.guard(...(command.split(' ') as Write));

async function expectReplies(hold: Hold, replies: object): Promise<void> {
  for (const [command, reply] of Object.entries(replies)) assert.deepEqual(await read(hold, command), reply, command);
}

async function holdWithData(locks: Locks): Promise<Hold> {
  const hold = await locks.acquire('{k}', { ttl: LONG });
  for (const write of WRITES) await hold.guard(...write);
  return hold;
}

async function locksWith(scene: Scene, port: number, protocol: 2 | 3): Promise<Locks> {
  if (scene.library === 'ioredis') {
    const client = new Redis({ host, port, protocol }).on('error', ignore);
    scene.cleanups.push(() => client.disconnect());
    return new Locks(client);
  }
  const client = await createClient({ socket: { host, port }, RESP: protocol }).on('error', ignore).connect();
  scene.cleanups.push(() => client.destroy());
  return new Locks(client);
}

suite('guarded reads', {
  async 'replies arrive whole in RESP2 and RESP3'(scene) {
    const { port, redis } = await scene.server();
    for (const protocol of [2, 3] as const) {
      await redis.flushall();
      await using hold = await holdWithData(await locksWith(scene, port, protocol));
      await expectReplies(hold, REPLIES);
      const scores = (await read(hold, 'ZRANGE {k}scores 0 -1 WITHSCORES')) as unknown[];
      assert.deepEqual(scores.map(String), protocol === 3 ? ['a,1.5'] : ['a', '1.5']);
      const info = await read(hold, 'XINFO STREAM {k}stream FULL');
      if (scene.library === 'node-redis' && protocol === 3) {
        await expectReplies(hold, { 'HGETALL {k}hash': { field: 'value' }, 'ZSCORE {k}scores a': 1.5 });
        assert.deepEqual((info as { entries: unknown }).entries, ENTRIES);
      } else {
        await expectReplies(hold, { 'HGETALL {k}hash': ['field', 'value'], 'ZSCORE {k}scores a': '1.5' });
        const words = info as unknown[];
        assert.deepEqual(words[words.indexOf('entries') + 1], ENTRIES);
      }
    }
  },

  async 'replies arrive whole in a cluster, with keyPrefix'(scene) {
    const { port, redis } = await scene.server('cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`);
    await redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
    await eventually('the cluster is up', async () => (await redis.cluster('INFO')).includes('state:ok'));
    await using hold = await holdWithData(await scene.locks({ port, kind: 'cluster', keyPrefix: 'app:' }));
    await expectReplies(hold, { ...REPLIES, ...ODD_KEYS });
  },

  async 'keyPrefix applies to all keys of a read'(scene) {
    const { port, redis } = await scene.server();
    await using hold = await holdWithData(await scene.locks({ port, keyPrefix: 'app:' }));
    await redis.set('app:name:a', 'alice');
    await expectReplies(hold, { ...ODD_KEYS, 'SORT_RO {k}set BY nosort GET name:* GET #': ['alice', 'a'] });
    assert.ok(await read(hold, 'MEMORY USAGE {k}hash SAMPLES 0'));
    assert.deepEqual(await read(hold, 'XINFO GROUPS {k}stream'), []);
  },

  async 'a read with a token that is not live fails with lost'(scene) {
    const { locks } = await scene.simple();
    const old = await locks.using('k', (_, token) => token);
    for (const name of ['GET', 'getBuffer']) await assert.rejects(locks.guard('k', old, name, 'missing'), LostError);
  },
});

// node-redis does not show its socket.
suite('slow links', {
  async 'a reply that is still arriving is no silence'(scene) {
    const server = await scene.server();
    await server.redis.set('large', LARGE);
    const proxy = createServer((near) => {
      const far = createConnection(server.port, host);
      scene.cleanups.push(() => near.destroy(), () => far.destroy());
      near.on('error', ignore).pipe(far);
      const forward = async () => {
        for await (const chunk of far as AsyncIterable<Buffer>) {
          near.write(chunk);
          await sleep((5000 * chunk.length) / LARGE.length);
        }
      };
      forward().catch(ignore);
    });
    scene.cleanups.push(() => proxy.close());
    await once(proxy.listen(0, host), 'listening');
    const locks = await scene.locks({ port: (proxy.address() as AddressInfo).port });
    assert.ok((await locks.guard('k', await server.take('k'), 'GET', 'large')) === LARGE);
  },
}, ['ioredis']);
