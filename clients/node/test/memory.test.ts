// The rules of "Unit tests" in clients/README.md. Python, Go and Rust test the same list.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Locker, Locks, LostError, MemoryLocks, NestedError, TakenError, type Write } from 'redis-lock-client';
import { ignore } from './clients';
import { aborted, LONG, times } from './scene';

void test('waiters are served in order', async () => {
  await using locks = new MemoryLocks();
  const first = await locks.acquire('k', { shared: true });
  const writer = locks.using('k', (_, token) => token);
  for (let turn = 0; turn < 100; turn++) await nextTurn();
  await assert.rejects(locks.acquire('k', { shared: true, wait: 0 }), TakenError);
  const reader = locks.using('k', { shared: true }, (_, token) => token);
  await first.release();
  assert.deepEqual([first.token, await writer, await reader], [1, 2, 3]);
});

void test('a thousand waiters are served in order, with little CPU time', async () => {
  await using locks = new MemoryLocks({ ttl: LONG });
  const start = process.cpuUsage();
  const tokens = await times(1000, () => locks.using('k', (_, token) => {
    assert.ok(process.cpuUsage(start).user < 3_000_000);
    return nextTurn(token);
  }));
  assert.deepEqual(tokens, tokens.map((_, index) => index + 1));
});

void test('keys, shared holders and limits', async () => {
  await using locks = new MemoryLocks({ wait: 0 });
  await using other = new MemoryLocks({ wait: 0 });
  await locks.acquire(['a', 'b']);
  await assert.rejects(locks.acquire(['c', 'b'], { wait: 20 }), TakenError);
  await locks.using('c', () => assert.rejects(locks.acquire('c'), NestedError));
  await other.acquire('a');
  await times(3, () => locks.acquire('shared', { shared: true }));
  await assert.rejects(locks.acquire('shared'), TakenError);
  await times(2, () => locks.acquire('two', { limit: 2 }));
  await assert.rejects(locks.acquire('two', { limit: 2 }), TakenError);
});

void test('at least and at most', async () => {
  await using locks = new MemoryLocks();
  await locks.using('job', { atLeast: LONG }, ignore);
  await assert.rejects(locks.acquire('job', { wait: 0 }), TakenError);
  const hung = locks.using('k', { atMost: 300 }, aborted);
  await Promise.all([assert.rejects(hung, /LostError: .*at most 300 ms/), locks.using('k', ignore)]);
});

void test('lose tells all holders at once, and frees the key', async () => {
  await using locks = new MemoryLocks({ wait: 0 });
  assert.equal(locks.lose('k'), false);
  const holds = await times(2, () => locks.acquire('k', { limit: 2 }));
  assert.equal(locks.lose('k'), true);
  assert.ok(holds.every((hold) => hold.signal.aborted));
  await locks.acquire('k');
  for (const hold of holds) await assert.rejects(hold.release(), LostError);
});

void test('guard records writes until the loss', async () => {
  await using memory = new MemoryLocks();
  const locks: Locker = memory;
  const write: Write = ['SET', Buffer.from('n'), 1];
  const hold = await locks.acquire('k');
  assert.equal(await hold.guard(...write), 'OK');
  memory.lose('k');
  await assert.rejects(hold.guard('DEL', 'n'), LostError);
  await assert.rejects(locks.guard('k', hold.token, 'DEL', 'n'), LostError);
  assert.deepEqual(memory.writes, [['SET', 'n', '1']]);
});

void test('a test chooses the reply of guard, until the loss', async () => {
  const data = new Map<string | undefined, unknown>([['n', '100'], ['nil', null], ['zero', 0]]);
  let calls = 0;
  await using locks = new MemoryLocks({
    ttl: LONG,
    guardReply(words) {
      calls++;
      if (words[0] !== 'GET') throw new Error('ERR as the test wishes');
      return data.get(words.pop());
    },
  });
  const hold = await locks.acquire('k');
  const replies = await Promise.all([Buffer.from('n'), 'nil', 'zero', 7].map((key) => hold.guard('GET', key)));
  assert.deepEqual(replies, ['100', null, 0, null]);
  await assert.rejects(hold.guard('DEL', 'n'), /as the test wishes/);
  locks.lose('k');
  await assert.rejects(locks.guard('k', hold.token, 'GET', 'n'), LostError);
  assert.deepEqual(locks.writes.map((words) => words.join(' ')), ['GET n', 'GET nil', 'GET zero', 'GET 7', 'DEL n']);
  assert.equal(calls, 5);
  assert.throws(() => new MemoryLocks({ guardReply: 'OK' as never }), /must be a function/);
});

void test('a mock of Redis is told of MemoryLocks', () => {
  assert.throws(() => new Locks({ duplicate: ignore, sendCommand: ignore }), /use MemoryLocks instead of a mock/);
});

void test('a fake clock ends no lease', async (t) => {
  await using locks = new MemoryLocks();
  const hold = await locks.acquire('k');
  t.mock.method(performance, 'now', () => Number.MAX_SAFE_INTEGER);
  assert.equal(await hold.guard('SET', 'n', 1), 'OK');
});
