// The worker for Node: see ../worker. The peer is redlock 5, which tries about every 200 ms.

import { createInterface } from 'node:readline';
import { setImmediate } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { Locks } from 'redis-lock-client';
import Redlock from 'redlock';

const TTL_MS = 30_000;
const [side, port, key, callers, work] = process.argv.slice(2);
if (side !== 'ours' && side !== 'peer') throw new Error(`There is no lock '${side}'.`);
const redis = new Redis(Number(port), '127.0.0.1');
const locks = side === 'ours' ? new Locks(redis) : new Redlock([redis], { retryCount: -1 });

/** @returns {number} the seconds on CLOCK_MONOTONIC */
function now() {
  return Number(process.hrtime.bigint()) / 1e9;
}

/**
 * @param {number} end
 * @returns {Promise<number[][]>}
 */
async function takeTurns(end) {
  const turns = [];
  for (let asked = now(); asked < end; asked = now()) {
    await locks.using([key], TTL_MS, async () => {
      const began = now();
      const done = began + Number(work);
      // Node has no exact timer. This loop lets other events run.
      while (now() < done) await setImmediate();
      turns.push([asked, began, now()]);
    });
  }
  return turns;
}

for await (const line of createInterface({ input: process.stdin })) {
  const end = now() + Number(line);
  const groups = await Promise.all(Array.from({ length: Number(callers) }, () => takeTurns(end)));
  console.log(JSON.stringify(groups.flat()));
}
redis.disconnect();
