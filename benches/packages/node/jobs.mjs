// Callers that lock, read, write and unlock.

import { Locks } from 'redis-lock-client';

/**
 * @param {import('./worker.mjs').Task} task
 * @param {string} key
 * @returns {Promise<unknown>}
 */
function job({ locks, client, ttlMs }, key) {
  const counter = `${key}:count`;
  if (locks instanceof Locks) return locks.update(key, [['GET', counter]], ([count]) => [['SET', counter, Number(count) + 1]]);
  return locks.using([key], ttlMs, async () => client.set(counter, Number(await client.get(counter)) + 1));
}

/**
 * @param {import('./worker.mjs').Task} task
 * @returns {(seconds: number) => Promise<number>} a function that runs one round, and counts its jobs
 */
export function jobs(task) {
  const keys = Array.from({ length: task.callers }, (_, caller) => task.key.replaceAll('#', String(caller)));
  return async (seconds) => {
    const endMs = performance.now() + seconds * 1000;
    let count = 0;
    await Promise.all(keys.map(async (key) => {
      while (performance.now() < endMs) {
        await job(task, key);
        count += 1;
      }
    }));
    return count;
  };
}
