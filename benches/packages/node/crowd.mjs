// The callers of a crowd, in which each lock has its own key.

import { setTimeout } from 'node:timers/promises';

/**
 * @param {import('./worker.mjs').Task} task
 * @returns {(seconds: number) => Promise<number>} a function that runs one round, and counts its locks
 */
export function crowd({ locks, key, ttlMs, callers, work }) {
  const hold = work > 0 ? () => setTimeout(work * 1000) : () => Promise.resolve();
  let usedKeys = 0;

  /** @param {number} endMs */
  async function takeLocks(endMs) {
    while (performance.now() < endMs) {
      usedKeys += 1;
      await locks.using([`${key}:${usedKeys}`], ttlMs, hold);
    }
  }

  return async (seconds) => {
    const before = usedKeys;
    const endMs = performance.now() + seconds * 1000;
    await Promise.all(Array.from({ length: callers }, () => takeLocks(endMs)));
    return usedKeys - before;
  };
}
