// One caller that keeps many locks.

import { Locks } from 'redis-lock-client';

/**
 * @param {import('./worker.mjs').Task} task
 * @returns {(count: number) => Promise<number>} a function that takes the missing locks, and counts those that are not lost
 */
export function held({ locks, key, ttlMs }) {
  if (!(locks instanceof Locks)) throw new Error('Only the package keeps locks.');
  /** @type {import('redis-lock-client').Hold[]} */
  const holds = [];
  return async (count) => {
    while (holds.length < count) holds.push(await locks.acquire(`${key}:${holds.length}`, ttlMs));
    return holds.filter((hold) => !hold.signal.aborted).length;
  };
}
