// Programs that must compile, or must not. Nothing runs them.

import { type Committer, type CommittingHold, type Hold, type Keys, type Locker, Locks, MemoryLocks, type Write } from 'redis-lock-client';

declare const plainHold: Hold;
declare const recorded: Write[];

export async function obviousCalls(locks: Locks, memory: MemoryLocks, committer: Committer, users: string[]): Promise<CommittingHold> {
  const constant = [['SET', 'a', 1], ['INCR', 'n']] as const;
  const inferred = [['DECRBY', 'stock', 1], ['SADD', 'winners', 'alice']];
  const frozen: readonly Write[] = recorded;
  const mapped = [...users.map((user) => ['SADD', 'winners', user]), ['DECR', 'stock']];
  const hold = await locks.acquire('k');
  for (const commands of [constant, inferred, frozen, mapped]) {
    await hold.commit(commands, { replicas: 2 });
    await locks.commit('k', hold.token, commands);
    await committer.commit('k', hold.token, commands);
  }
  // @ts-expect-error The words need an array around them.
  await hold.commit(['SET', 'a', 1]);
  // @ts-expect-error The same holds here.
  await locks.commit('k', hold.token, ['SET', 'a', 1]);
  // @ts-expect-error null is no word.
  await locks.commit('k', hold.token, [['SET', 'a', null]]);
  return memory.acquire('k');
}

export async function predicate(locks: Locks, keys: string[]): Promise<Hold[]> {
  const tries = await Promise.all(keys.map((key) => locks.acquire(key).catch(() => null)));
  return tries.filter((hold): hold is CommittingHold => hold !== null);
}

// These fakes, mocks and subclasses know neither CommittingHold nor Commands.

export const fakeHold: Hold = {
  token: 1,
  signal: plainHold.signal,
  guard: () => Promise.resolve('OK'),
  run: (work) => work(),
  release: () => Promise.resolve(),
  [Symbol.asyncDispose]: () => Promise.resolve(),
};

export const fakeLocker: Pick<Locker, 'acquire'> = { acquire: () => Promise.resolve(fakeHold) };

export const fakeCommitter: Committer = { commit: (_key, _token, commands) => Promise.resolve([recorded.push(...commands)]) };

export const fakeLocks: Partial<Locks> = {
  acquire: (keys) => (keys.length > 0 ? Promise.resolve(fakeHold) : Promise.reject(new Error('no keys'))),
  commit: (_key, _token, commands) => Promise.resolve([recorded.push(...commands)]),
};

// Jest and Vitest derive the types of a mock like this.
export const mockedHold: Awaited<ReturnType<Locks['acquire']>> = fakeHold;
export const mockedCommit = (...[, , commands]: Parameters<Locks['commit']>) => recorded.push(...commands);

export class Subclass extends Locks {
  override acquire(keys: Keys): Promise<Hold> {
    return super.acquire(keys);
  }

  override commit(key: string, token: number, commands: Write[]): Promise<unknown[]> {
    return super.commit(key, token, commands);
  }
}

export const subclassAsLocks = (subclass: Subclass): Locks => subclass;
