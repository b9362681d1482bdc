// Hands out coupons: at most one for each user, and no more than the stock. docs/RECIPES.md explains the rules.

import { setTimeout as sleep } from 'node:timers/promises';
import { LockError, type Locks, LostError, UnconfirmedError } from 'redis-lock-client';

/**
 * Returns whether the user has a coupon.
 *
 * After an error, the claim is not settled, so tell the user neither yes nor no. Calling `claim` again later is safe,
 * and settles it. Only after a HaltedError, repair the data first.
 */
export async function claim(locks: Locks, user: string): Promise<boolean> {
  const key = '{sale}:lock';
  for (let tries = 0; tries < 20; tries++) {
    try {
      return await locks.using(key, { wait: 60_000 }, async (_signal, token) => {
        if (await locks.guard(key, token, 'SISMEMBER', '{sale}:winners', user)) return true; // An earlier try may have run.
        if (Number(await locks.guard(key, token, 'GET', '{sale}:stock')) <= 0) return false;
        await locks.commit(key, token, [['DECR', '{sale}:stock'], ['SADD', '{sale}:winners', user]]);
        return true;
      });
    } catch (error) {
      const isTemporary = error instanceof UnconfirmedError || error instanceof LostError || lacksReplica(error);
      if (!isTemporary) throw error;
    }
    await sleep(500);
  }
  throw new Error(`the claim of ${user} is not settled: call claim again`);
}

/** A commit throws the client's own error. A wait that ends throws a LockError, which has that error as its cause. */
function lacksReplica(error: unknown): boolean {
  const reply = error instanceof LockError ? error.cause : error;
  return reply instanceof Error && reply.message.startsWith('NOREPLICAS ');
}
