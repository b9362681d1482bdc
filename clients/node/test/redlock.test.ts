// The settings that redlock 5 takes after the duration.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Keys, type Locker, MemoryLocks, type Options, TakenError, type Work } from 'redis-lock-client';
import { ignore } from './clients';

const TTL = 600_000;

void test('the retries are the wait', async () => {
  await using locks = new MemoryLocks({ signal: AbortSignal.timeout(30_000) });
  await locks.acquire('k');
  for (const settings of [{ retryCount: 0 }, { wait: 0 }, { wait: 0, retryCount: -1 }]) {
    await assert.rejects(locks.acquire(['k'], TTL, settings), TakenError);
    await assert.rejects(locks.using(['k'], TTL, settings, ignore), TakenError);
  }
  for (const settings of [{ retryCount: 1 }, { retryCount: 1000, retryDelay: 0.2 }]) {
    const start = performance.now();
    await assert.rejects(locks.acquire(['k'], TTL, settings), TakenError);
    assert.ok(performance.now() - start >= 200);
  }
});

void test('a retryCount of -1 has no limit', async () => {
  await using locks = new MemoryLocks({ wait: 0 });
  await Promise.all([locks.using('k', () => sleep(50)), locks.using('k', TTL, { retryCount: -1, retryDelay: 0 }, ignore)]);
});

void test('a setting that cannot be obeyed gets a warning, and the others apply', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', ignore);
  await using locks = new MemoryLocks({ wait: 0 });
  const usual = { driftFactor: 0.01, retryCount: 10, retryDelay: 200, retryJitter: 100, automaticExtensionThreshold: 500 };
  for (const settings of [usual, undefined, null, { retryCount: undefined }]) {
    await locks.using('k', TTL, settings as never, ignore);
  }
  assert.equal(mock.callCount(), 0);
  for (const [name, value] of Object.entries({ retries: 3, retryCount: 'many', wait: -1, driftFactor: 0.1 })) {
    await locks.acquire('k', TTL, { [name]: value, shared: true });
    assert.match(String(mock.calls.at(-1)?.arguments[0]), new RegExp(`ignored.*${name}`));
  }
});

/** A program's own Locker must compile without the form that has settings. */
export declare class OwnLocker implements Pick<Locker, 'using'> {
  using<T>(keys: Keys, work: Work<T>): Promise<T>;
  using<T>(keys: Keys, options: Options | number, work: Work<T>): Promise<T>;
}
