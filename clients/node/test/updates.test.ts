// Tests the parts of `update` that only TypeScript has. clients/conformance tests the shared rules.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Redis } from 'ioredis';
import { type Change, HaltedError, LostError, MemoryLocks, NestedError, UnconfirmedError } from 'redis-lock-client';
import type { Command, Driver, Transport } from '../dist/drivers/driver';
import { DriverLocks } from '../dist/locks';
import { ignore } from './clients';
import { aborted, eventually, suite, times } from './scene';
import { Trap } from './trap';

const BINARY = Buffer.from([0xff, 0, 13, 10]);
const READS = [['GET', 'n']];
const increment: Change = ([count]) => [['SET', 'n', Number(count) + 1]];
const mustNotRun: Change = () => assert.fail('the function has run');

async function callsOf(redis: Redis, command: string): Promise<number> {
  return Number(new RegExp(`cmdstat_lock.${command}:calls=(\\d+)`).exec(await redis.info('commandstats'))?.[1] ?? 0);
}

suite('updates', {
  async 'callers take turns without a release'(scene) {
    const { locks, redis } = await scene.simple();
    const replies = await times(20, () => locks.update('k', READS, increment));
    assert.deepEqual(replies, Array(20).fill(['OK']));
    assert.deepEqual([await redis.get('n'), await redis.exists('k'), await callsOf(redis, 'release')], ['20', 0, 0]);
  },

  async 'binary values and keyPrefix'(scene) {
    const { port, redis } = await scene.server();
    const locks = await scene.locks({ port, keyPrefix: 'app:' });
    await redis.mset('app:a', BINARY, 'app:b', 'é');
    await locks.update('k', [['getBuffer', 'a'], ['GET', 'b']], (replies) => {
      assert.deepEqual(replies, [BINARY, 'é']);
      return [['SET', 'c', BINARY]];
    });
    assert.deepEqual(await redis.getBuffer('app:c'), BINARY);
    assert.equal(await callsOf(redis, 'guard'), 2);
  },

  async 'bad arguments send nothing'(scene) {
    const { locks, redis } = await scene.simple();
    for (const reads of [[['SET', 'a', 1]], ['GET', 'a'], [[]], [['GET', null]], undefined]) {
      await assert.rejects(locks.update('k', reads as never, mustNotRun), TypeError);
    }
    await assert.rejects(locks.update(['k', 'l'] as never, [], mustNotRun), TypeError);
    await assert.rejects(locks.update('k', [], {} as never), TypeError);
    await assert.rejects(locks.update('k', [], mustNotRun, { ttl: 1 }), TypeError);
    assert.equal(await callsOf(redis, 'acquire'), 0);
  },

  async 'each failure frees the lock'(scene) {
    const { locks, redis } = await scene.simple();
    await redis.rpush('list', 'a');
    const failures: [() => Promise<unknown>, assert.AssertPredicate][] = [
      [() => locks.update('k', [['GET', 'list']], mustNotRun), /WRONGTYPE/],
      [() => locks.update('k', [], () => undefined as never), TypeError],
      [() => locks.update('k', READS, increment, { replicas: 1 }), /ERR REPLICAS above 0/],
      [() => locks.update('k', [], () => [['INCR', 'list']]), HaltedError],
      [() => locks.update('k', [], () => locks.update('k', [], mustNotRun) as never), NestedError],
    ];
    for (const [update, error] of failures) {
      await assert.rejects(update, error);
      assert.equal(await redis.exists('k', 'n'), 0);
    }
  },

  async 'only the reply to the commit decides'(scene) {
    const server = await scene.server();
    const trap = await Trap.before(server, scene);
    const locks = await scene.locks({ port: trap.port });
    const caught = trap.catch('reply');
    const result = locks.update('k', READS, increment, { ttl: 600 });
    const breakConnection = await caught;
    await eventually('an extension finds no lock', () => callsOf(server.redis, 'extend'));
    breakConnection();
    await assert.rejects(result, UnconfirmedError);
  },
});

void test('MemoryLocks records the reads and writes of each update once', async () => {
  await using locks = new MemoryLocks({ guardReply: ([name]) => (name === 'GET' ? '4' : 'OK') });
  assert.deepEqual(await times(2, () => locks.update('k', READS, increment)), [['OK'], ['OK']]);
  assert.deepEqual(locks.writes, [['GET', 'n'], ['SET', 'n', '5'], ['GET', 'n'], ['SET', 'n', '5']]);
  assert.deepEqual(await locks.update('k', [], () => [], { wait: 0 }), []);
});

void test('an update that is lost or cancelled writes nothing', async () => {
  await using locks = new MemoryLocks();
  const after = (event: () => unknown): Change => async (replies, signal) => {
    event();
    await aborted(signal);
    return increment(replies, signal);
  };
  await assert.rejects(locks.update('k', [], after(() => locks.lose('k'))), LostError);
  const caller = new AbortController();
  await assert.rejects(locks.update('k', [], after(() => caller.abort(new RangeError())), { signal: caller.signal }), RangeError);
  assert.deepEqual([locks.writes, locks.lose('k')], [[], false]);
});

for (const atLeast of [0, 60_000]) {
  void test(`a loss during the commit changes no outcome (atLeast ${atLeast})`, async () => {
    // The reply comes after the time that lost work gets.
    const guardReply = () => sleep(locks.lose('k') ? 800 : 0, 'OK');
    await using locks: MemoryLocks = new MemoryLocks({ guardReply });
    let signal: AbortSignal | undefined;
    const change: Change = (_, given) => {
      signal = given;
      return [['SET', 'n', 1]];
    };
    assert.deepEqual(await locks.update('k', [], change, { atLeast }), ['OK']);
    assert.equal(signal?.aborted, false);
  });
}

/** Runs an update whose first request gets this reply. Returns the commands without their keys. */
async function commandsAfter(firstReply: () => Promise<number>): Promise<string> {
  const sent: string[] = [];
  const send = async ([name, , ...words]: Command) => {
    if (!name.startsWith('LOCK.') || name === 'LOCK.EXTEND') return 1;
    sent.push([name.slice('LOCK.'.length), ...words.filter((word) => /^(OWNER|RELEASE|CANCEL)$/.test(String(word)))].join(' '));
    if (sent.length === 1) return firstReply();
    return name === 'LOCK.COMMIT' ? ['OK'] : 7;
  };
  const transport: Transport = { send, open: () => Promise.resolve(), subscribe: () => Promise.resolve(), close: ignore };
  const driver: Driver = { prefix: '', watchers: new Set(), isClosed: () => false, duplicate: () => Promise.resolve(transport) };
  await using locks = new DriverLocks(driver, { handleSignals: false });
  await locks.update('k', READS, increment, { ttl: 500 });
  return sent.join(', ');
}

void test('no reads follow a late grant', async () => {
  assert.equal(await commandsAfter(() => sleep(500, 7)), 'ACQUIRE, GUARD OWNER, ACQUIRE, GUARD, COMMIT RELEASE');
});

void test('no reads follow a request without a reply, and the release has CANCEL', async () => {
  const commands = await commandsAfter(() => Promise.reject(new Error('read ETIMEDOUT')));
  assert.equal(commands, 'ACQUIRE, GUARD OWNER, ACQUIRE, GUARD, COMMIT, RELEASE CANCEL');
});
