// Tests the parts of commits and repeats that only TypeScript has. clients/conformance tests the shared rules.
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { HaltedError, type Hold, Locks, LostError, MemoryLocks, UnconfirmedError, type Write } from 'redis-lock-client';
import { host } from './clients';
import { aborted, eventually, LONG, type Scene, suite, times } from './scene';

const BINARY = Buffer.from([0xff, 0, 13, 10]);
/** The key `k` is in this slot. */
const SLOT = 7629;
const numbers = (length: number) => Array.from({ length }, (_, number) => String(number));

/** Refuses the first command with this value, as a cluster does while a slot moves. */
function refusingOnce(value: string): MemoryLocks {
  let hasRefused = false;
  const guardReply = (words: string[]) => {
    if (hasRefused || !words.includes(value)) return 'OK';
    hasRefused = true;
    throw new Error('TRYAGAIN for a moment');
  };
  return new MemoryLocks({ guardReply });
}

suite('commits', {
  async 'binary values'(scene) {
    const { locks } = await scene.simple();
    const commands: Write[] = [['SET', 'a', BINARY], ['getBuffer', 'a'], ['MGET', 'missing', 'b'], ['INCR', 'n']];
    const replies = await locks.using('k', async (_, token) => {
      await locks.commit('k', token, [['SET', 'b', 'é']], { replicas: 0 });
      await assert.rejects(locks.commit('k', token, commands, { replicas: 1 }), /^\w*Error: ERR REPLICAS above 0/);
      return locks.commit('k', token, commands);
    });
    assert.deepEqual(replies, ['OK', BINARY, [null, 'é'], 1]);
  },

  async 'a hold commits under its first key, until it is released'(scene) {
    const { locks, redis } = await scene.simple();
    const hold = await locks.acquire(['k', 'other']);
    const commands = Object.freeze([Object.freeze(['INCR', 'n'] as const), ['GET', 'n']] as const);
    assert.deepEqual(await hold.commit(commands), [1, '1']);
    await assert.rejects(hold.commit(commands, { replicas: 1 }), /ERR REPLICAS above 0/);
    await assert.rejects(hold.commit([['SET', 'a', 'text'], ['INCR', 'a']]), HaltedError);
    const unawaited = hold.commit(commands);
    await hold.release();
    assert.deepEqual(await unawaited, [2, '2']);
    await assert.rejects(hold.commit(commands), LostError);
    assert.equal(await redis.get('n'), '2');
  },

  async 'an abort stops the next write of a hold, but hides no outcome'(scene) {
    const { locks, redis } = await scene.simple();
    const caller = new AbortController();
    const hold = await locks.acquire('k', { signal: caller.signal });
    const begun = Promise.all([hold.guard('INCR', 'n'), hold.commit([['INCR', 'n']])]);
    caller.abort(new RangeError('enough'));
    assert.deepEqual(await begun, [1, [2]]);
    await assert.rejects(hold.commit([['INCR', 'n']]), RangeError);
    assert.equal(await redis.get('n'), '2');
  },

  async 'bad commands run nothing'(scene) {
    const { locks, redis } = await scene.simple();
    await locks.using('k', async (_, token) => {
      for (const commands of [[], ['SET', 'a', 1], [['SET', 'a', 1], []], [['SET', 'a', 1], ['SET', 'b', null]]]) {
        await assert.rejects(locks.commit('k', token, commands as never), TypeError);
      }
    });
    assert.equal(await redis.exists('a'), 0);
  },

  async 'a loss hides no halt'(scene) {
    const { locks, redis } = await scene.simple();
    const result = locks.using('k', async (signal, token) => {
      try {
        await locks.commit('k', token, [['SET', 'a', 'text'], ['INCR', 'a']]);
      } finally {
        await redis.del('k');
      }
    });
    await assert.rejects(result, (error) => error instanceof HaltedError && error.commandNumber === 2);
  },

  async 'calls that nobody awaits keep their order, and come before the release'(scene) {
    const { locks, redis } = await scene.simple();
    const calls: Promise<unknown>[] = [];
    await locks.using('k', async (_, token) => {
      // The first guard borrows the connection of the commits, until its own has opened.
      await locks.guard('k', token, 'GET', 'a');
      await sleep(200);
      for (const number of numbers(100)) {
        const push: Write = ['RPUSH', 'list', number];
        calls.push(number.endsWith('7') ? locks.commit('k', token, [push]) : locks.guard('k', token, ...push));
      }
    });
    await Promise.all(calls);
    assert.deepEqual(await redis.lrange('list', 0, -1), numbers(100));
  },

  async 'guards keep their order across the keys of one lock'(scene) {
    const { locks, redis } = await scene.simple();
    const { token } = await locks.acquire(['a', 'b']);
    const push = (key: string, value: string) => locks.guard(key, token, 'RPUSH', 'list', value);
    await push('a', 'first');
    // These guards fill a connection. If the package took the keys for two locks, it would open another and reorder them.
    const calls = numbers(100).map((number) => push(Number(number) % 20 < 10 ? 'a' : 'b', number));
    await Promise.all(calls);
    assert.deepEqual(await redis.lrange('list', 1, -1), numbers(100));
  },

  async 'a guard whose token is a string comes before the release'(scene) {
    const { locks, redis } = await scene.simple();
    const hold = await locks.acquire('k');
    await eventually('guards have their own connection', async () => {
      await locks.using('other', () => hold.guard('GET', 'a'));
      return /cmd=lock.guard/i.test(String(await redis.client('LIST')));
    });
    // A burst fills the connection of the guards, so a release on another one would be faster.
    const value = 'x'.repeat(100_000);
    const guards = times(100, () => locks.guard('k', String(hold.token) as never, 'SET', 'a', value));
    await Promise.all([guards, hold.release()]);
  },

  async 'calls after the end of the work do not delay the release'(scene) {
    const { locks, redis } = await scene.simple();
    const hold = await locks.acquire('k');
    const loops = ['commit', 'commit', 'guard', 'guard'].map(async (verb) => {
      for (let turns = 0; turns < 1000; turns++) {
        await (verb === 'commit' ? locks.commit('k', hold.token, [['INCR', 'n']]) : locks.guard('k', hold.token, 'INCR', 'n'));
      }
    });
    const ends = loops.map((loop) => assert.rejects(loop, LostError));
    await hold.release();
    await Promise.all(ends);
    assert.ok(Number(await redis.get('n')) < 1000);
  },

  async 'the loss of an outer lock hides no commit of a nested one'(scene) {
    const { locks, redis } = await scene.simple();
    // This opens the connection for commits, which could take longer than atMost.
    await locks.using('earlier', (_, token) => locks.commit('earlier', token, [['INCR', 'n']]));
    const result = locks.using('outer', { atMost: 1000 }, () =>
      locks.using('inner', async (_, token) => {
        await redis.client('PAUSE', 2500, 'WRITE');
        await locks.commit('inner', token, [['INCR', 'n']]);
      }),
    );
    await assert.rejects(result, UnconfirmedError);
  },

  async 'guards keep their order through a restart'(scene) {
    const { locks, server } = await scene.simple('appendonly yes', 'appendfsync always');
    const hold = await locks.acquire('k');
    await server.kill();
    await sleep(300);
    const calls: Promise<unknown>[] = [];
    const restart = sleep(500).then(() => server.start(server.port));
    for (const number of numbers(100)) {
      calls.push(hold.guard('RPUSH', 'list', number));
      await sleep(20);
    }
    await Promise.all([restart, ...calls]);
    assert.deepEqual(await server.redis.lrange('list', 0, -1), numbers(100));
  },

  async 'guards keep their order while their slot moves'(scene) {
    const settings = ['cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`];
    const [source, target] = [await scene.server(...settings), await scene.server(...settings)];
    await source.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16382);
    await target.redis.call('CLUSTER', 'ADDSLOTS', 16383);
    await source.redis.call('CLUSTER', 'MEET', host, target.port, target.port + 1);
    for (const { redis } of [source, target]) await eventually('the cluster is up', async () => (await redis.cluster('INFO')).includes('state:ok'));
    const hold = await (await scene.locks({ port: source.port, kind: 'cluster' })).acquire('k', LONG);
    await hold.guard('RPUSH', '{k}list', 'first');

    const move = async () => {
      const [sourceId, targetId] = [await source.redis.cluster('MYID'), await target.redis.cluster('MYID')];
      await target.redis.call('CLUSTER', 'SETSLOT', SLOT, 'IMPORTING', sourceId);
      await source.redis.call('CLUSTER', 'SETSLOT', SLOT, 'MIGRATING', targetId);
      await source.redis.call('MIGRATE', host, target.port, '', 0, 30_000, 'KEYS', 'k', '{k}list');
      await sleep(20);
      for (const { redis } of [target, source]) await redis.call('CLUSTER', 'SETSLOT', SLOT, 'NODE', targetId);
    };
    const calls: Promise<unknown>[] = [sleep(20).then(move)];
    for (const number of numbers(2000)) {
      calls.push(hold.guard('RPUSH', '{k}list', number));
      if (number.endsWith('0')) await sleep(1);
    }
    await Promise.all(calls);
    assert.deepEqual(await target.redis.lrange('{k}list', 1, -1), numbers(2000));
  },

  async 'an abort ends the repeats'(scene) {
    const { locks, server } = await scene.simple();
    const cancellation = new AbortController();
    const hold = await locks.acquire('k', { signal: cancellation.signal });
    await server.kill();
    await sleep(300);
    const start = performance.now();
    const call = locks.commit('k', hold.token, [['INCR', 'n']]);
    cancellation.abort();
    await assert.rejects(call, (error) => !(error instanceof UnconfirmedError));
    await hold.release();
    await assert.rejects(locks.guard('k', hold.token, 'GET', 'n'), LostError);
    assert.ok(performance.now() - start < 12_000);
  },
});

suite('commits, with one client', {
  async keyPrefix(scene) {
    const { port, redis } = await scene.server();
    const client = new Redis({ host, port, keyPrefix: 'app:' });
    scene.cleanups.push(() => client.disconnect());
    const locks = new Locks(client, { ttl: LONG });
    await locks.using('k', (_, token) => locks.commit('k', token, [['MSET', 'a', 'b', 'c', 'd'], ['RENAME', 'a', 'e']]));
    assert.deepEqual((await redis.keys('*')).sort(), ['app:c', 'app:e']);
  },

  async 'a burst of guards during a lookup leaves time for extensions'(scene) {
    const { port, redis } = await scene.server('cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`);
    await redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
    await eventually('the cluster is up', async () => (await redis.cluster('INFO')).includes('state:ok'));
    const hold = await (await scene.locks({ port, kind: 'cluster' })).acquire('k', 15_000);
    await hold.guard('GET', '{k}data');
    await redis.call('CLIENT', 'KILL', 'TYPE', 'normal');
    await sleep(20);
    await times(5000, () => hold.guard('GET', '{k}data'));
    await hold.release();
  },

  async 'a guard is not repeated after a later one for its key'() {
    const locks = refusingOnce('first');
    const hold = await locks.acquire('k');
    const [first, second] = await Promise.allSettled([hold.guard('SET', 'a', 'first'), hold.guard('SET', 'a', 'second')]);
    assert.deepEqual([first.status, second.status], ['rejected', 'fulfilled']);
    assert.deepEqual(locks.writes.at(-1), ['SET', 'a', 'second']);
    await hold.release();
  },

  async 'a guard is repeated after a later one for another key'() {
    const locks = refusingOnce('first');
    const hold = await locks.acquire('k');
    await Promise.all([hold.guard('SET', 'a', 'first'), hold.guard('SET', 'b', 'second')]);
    await hold.release();
  },

  async 'a guard before the release is sent although the key of an earlier one is moving'() {
    const guardReply = ([, key]: string[]) => {
      if (key === 'moving') throw new Error('TRYAGAIN for a long time');
      return 'OK';
    };
    const locks = new MemoryLocks({ guardReply });
    const hold = await locks.acquire('k');
    const refused = assert.rejects(hold.guard('GET', 'moving'));
    await eventually('the guard is repeated', () => locks.writes.length >= 2);
    await Promise.all([refused, hold.guard('SET', 'a', 1), hold.release()]);
  },

  async 'repeats travel together once the first has worked'() {
    let isMoving = true;
    let underWay = 0;
    let most = 0;
    const guardReply = async () => {
      if (isMoving) throw new Error('TRYAGAIN for a moment');
      most = Math.max(most, ++underWay);
      await sleep(1);
      underWay--;
    };
    const locks = new MemoryLocks({ guardReply });
    const hold = await locks.acquire('k');
    const calls = numbers(10).map((number) => hold.guard('RPUSH', 'list', number));
    await eventually('all are refused', () => locks.writes.length >= 10);
    isMoving = false;
    await Promise.all(calls);
    assert.deepEqual(locks.writes.slice(-10).map((words) => words[2]), numbers(10));
    assert.equal(most, 9);
    await hold.release();
  },

  async 'in memory'() {
    const guardReply = ([name]: string[]) => {
      if (name === 'LPOP') throw new Error('WRONGTYPE not a list');
      if (name === 'TTL') throw new Error('the connection has closed');
      return name === 'INCR' ? Promise.resolve(1) : undefined;
    };
    const locks = new MemoryLocks({ guardReply });
    const { token, signal } = await locks.acquire('k');
    assert.deepEqual(await locks.commit('k', token, [['INCR', 'a'], ['GET', 'b']], { replicas: 2 }), [1, null]);
    await assert.rejects(locks.commit('k', token, [['LPOP', 'a'], ['INCR', 'b']]), HaltedError);
    await assert.rejects(locks.guard('k', token, 'TTL', 'a'), /^Error: the connection/);
    await assert.rejects(locks.commit('k', token, [['TTL', 'b']]), /^Error: the connection/);
    locks.lose('k');
    await aborted(signal);
    await assert.rejects(locks.commit('k', token, [['INCR', 'c']]), LostError);
    assert.deepEqual(locks.writes, [['INCR', 'a'], ['GET', 'b'], ['LPOP', 'a'], ['TTL', 'a'], ['TTL', 'b']]);
  },
}, ['ioredis']);

/** Returns when the package has left a paused master, which holds back what `send` has sent. */
async function replaceMaster<T>(scene: Scene, send: (hold: Hold, locks: Locks) => Promise<T>) {
  const [old, successor] = [await scene.server(), await scene.server()];
  const sentinel = await scene.bareServer(`sentinel monitor main ${host} ${old.port} 2`);
  const locks = await scene.locks({ kind: 'sentinel', port: sentinel.port }, { ttl: LONG });
  const hold = await locks.acquire('k');
  await successor.redis.restore('k', LONG, await old.redis.dumpBuffer('k'));
  const isSubscribed = async () => (await old.redis.pubsub('CHANNELS', '*grants*')).length > 0;
  await eventually('the package listens', isSubscribed);
  await old.redis.call('CLIENT', 'PAUSE', LONG, 'WRITE');
  const outcome = send(hold, locks).catch((error: unknown) => error);
  // The pause also blocks the sentinel's PUBLISH, so the number of blocked clients proves nothing.
  // The confirmed subscription causes an extension. If that is paused too, a commit can wait behind it in `qbuf`.
  const pausedWrite = /cmd=lock\.(commit|guard)|qbuf=[1-9].* cmd=lock\.extend/i;
  const isPaused = async () => pausedWrite.test(String(await old.redis.client('LIST')));
  await eventually('a write is paused', isPaused);
  await Promise.all([
    sentinel.redis.call('SENTINEL', 'REMOVE', 'main'),
    sentinel.redis.call('SENTINEL', 'MONITOR', 'main', host, successor.port, 2),
  ]);
  await eventually('the package has left', async () => !(await isSubscribed()));
  return { old: old.redis, successor, hold, outcome };
}

const CLOSED = /the connection has closed/;
/** On a busy machine, the replacement can take longer than a write waits for its reply. Such a round starts again. */
const NO_REPLY = /the connection has closed|the server does not answer/;

suite('a replaced master', {
  async 'its refused guards are repeated in order'(scene) {
    const guard = (hold: Hold, name: string) => hold.guard(name, 'n').catch((error: unknown) => error);
    const send = (hold: Hold) => Promise.all([guard(hold, 'INCR'), guard(hold, 'GET'), guard(hold, 'INCR')]);
    await eventually('a refusal arrives in time', async () => {
      const { old, successor, hold, outcome } = await replaceMaster(scene, send);
      const later = guard(hold, 'INCR');
      await Promise.all([old.replicaof(host, successor.port), old.call('CLIENT', 'UNPAUSE')]);
      const [first, read, second] = (await outcome) as unknown[];
      const writes = [first, second, await later];
      const successes = writes.filter((reply) => typeof reply === 'number');
      assert.equal(Number(await successor.redis.get('n')), successes.length);
      if (writes.some((reply) => NO_REPLY.test(String(reply)))) return false;
      assert.deepEqual([writes, read], [[1, 2, 3], '1']);
      return true;
    });
  },

  async 'its success, halt or silence leaves a commit unconfirmed'(scene) {
    for (const reply of ['success', 'halt', 'silence']) {
      const commands: Write[] = [['SET', 'n', reply === 'halt' ? 'text' : 0], ['INCR', 'n']];
      await eventually(`the package closes the connection after its ${reply}`, async () => {
        const { old, successor, outcome } = await replaceMaster(scene, ({ token }, locks) => locks.commit('k', token, commands));
        if (reply !== 'silence') await old.call('CLIENT', 'UNPAUSE');
        const error = await outcome;
        assert.ok(error instanceof UnconfirmedError, `${reply}: ${String(error)}`);
        assert.match(error.message, NO_REPLY, reply);
        assert.equal(await successor.redis.exists('n'), 0);
        return CLOSED.test(error.message);
      });
    }
  },
});
