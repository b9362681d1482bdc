// The worker for Node: see ../worker. The peer is redlock 5, which tries about every 200 ms.

import { createInterface } from 'node:readline';
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { Locks } from 'redis-lock-client';
import Redlock from 'redlock';
import { crowd } from './crowd.mjs';
import { held } from './held.mjs';
import { jobs } from './jobs.mjs';
import { turns } from './turns.mjs';

/** @typedef {{ get: (key: string) => Promise<unknown>, set: (key: string, value: number) => Promise<unknown> }} Client */

/**
 * @typedef {object} Task
 * @property {Locks | Redlock} locks
 * @property {Client} client
 * @property {string} key
 * @property {number} ttlMs
 * @property {number} callers
 * @property {(() => Promise<unknown>) | undefined} command what each turn sends first
 * @property {number} work in seconds
 */

const TTL_MS = 30_000;
const [name, side, port, key, callers, work, workload] = process.argv.slice(2);
if (side !== 'ours' && side !== 'peer') throw new Error(`There is no lock '${side}'.`);
const prepare = new Map(Object.entries({ turns, reads: turns, crowd, held, jobs })).get(workload);
if (!prepare) throw new Error(`There is no workload '${workload}'.`);
const { locks, client, close } = await connect();
const command = workload === 'reads' ? () => client.get('data') : undefined;
const serve = prepare({ locks, client, key, ttlMs: TTL_MS, callers: Number(callers), command, work: Number(work) });

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await serve(Number(line))));
}
close();

/** @returns {Promise<{ locks: Locks | Redlock, client: Client, close: () => void }>} */
async function connect() {
  if (name === 'node-redis' && side === 'ours') {
    const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
    return { locks: new Locks(client), client, close: () => client.destroy() };
  }
  const redis = new Redis(Number(port), '127.0.0.1');
  const locks = side === 'ours' ? new Locks(redis) : new Redlock([redis], { retryCount: -1 });
  return { locks, client: redis, close: () => redis.disconnect() };
}
