// Callers that take turns with one lock.

import { setImmediate } from 'node:timers/promises';

/** @returns {number} the seconds on CLOCK_MONOTONIC */
function now() {
  return Number(process.hrtime.bigint()) / 1e9;
}

/**
 * @param {import('./worker.mjs').Task} task
 * @param {number} end
 * @returns {Promise<number[][]>}
 */
async function takeTurns({ locks, key, ttlMs, command, work }, end) {
  const turns = [];
  for (let asked = now(); asked < end; asked = now()) {
    await locks.using([key], ttlMs, async () => {
      if (command) await command();
      const began = now();
      const done = began + work;
      // Node has no exact timer. This loop lets other events run.
      while (now() < done) await setImmediate();
      turns.push([asked, began, now()]);
    });
  }
  return turns;
}

/**
 * @param {import('./worker.mjs').Task} task
 * @returns {(seconds: number) => Promise<number[][]>} a function that runs one round
 */
export function turns(task) {
  return async (seconds) => {
    const end = now() + seconds;
    const groups = await Promise.all(Array.from({ length: task.callers }, () => takeTurns(task, end)));
    return groups.flat();
  };
}
