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
  const hasWon = ['SISMEMBER', '{sale}:winners', user];
  for (let tries = 0; tries < 20; tries++) {
    try {
      const replies = await locks.update('{sale}:lock', [hasWon, ['GET', '{sale}:stock']], ([isWinner, stock]) => {
        if (isWinner) return [hasWon]; // A commit of a read confirms what an earlier try wrote.
        if (Number(stock) <= 0) return [];
        return [['DECR', '{sale}:stock'], ['SADD', '{sale}:winners', user]];
      }, { wait: 60_000 });
      return replies.length > 0;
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
