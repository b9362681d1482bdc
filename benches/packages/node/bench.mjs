// Compares `using` with that of redlock 5. Each has a process of its own, because AsyncLocalStorage slows a whole process.

import { fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, Redis } from 'ioredis';
import { Locks } from 'redis-lock-client';
import Redlock from 'redlock';

const [host, TTL, FREE_LOCKS, CONTENTION_MS] = ['127.0.0.1', 30_000, 4000, 1000];

async function measure(locks, key) {
  const [cpuBefore, start] = [process.cpuUsage(), performance.now()];
  for (let turn = 0; turn < FREE_LOCKS; turn++) await locks.using([key], TTL, async (signal) => signal.aborted);
  const { user, system } = process.cpuUsage(cpuBefore);
  const wall = performance.now() - start;

  const end = performance.now() + CONTENTION_MS;
  let [turns, longest] = [0, 0];
  await Promise.all(Array.from({ length: 16 }, async () => {
    for (let asked; (asked = performance.now()) < end; ) {
      await locks.using([key], TTL, () => {
        longest = Math.max(longest, performance.now() - asked);
        if (performance.now() < end) turns++;
        return sleep(1);
      });
    }
  }));
  return { cpu: user + system, wall, turns, longest };
}

function serve(name) {
  const nodes = process.env.CLUSTER_PORTS.split(',').map((port) => ({ host, port: Number(port) }));
  const redis = name === 'cluster' ? new Cluster(nodes) : new Redis(Number(process.env.PORT), host);
  const locks = name === 'redlock' ? new Redlock([redis], { retryCount: -1 }) : new Locks(redis);
  process.on('message', async () => process.send(await measure(locks, `bench:node:${name}`)));
  process.on('disconnect', () => redis.disconnect());
}

async function compare() {
  const children = ['ours', 'redlock', 'cluster'].map((name) => fork(process.argv[1], [name]));
  for (const child of children) child.on('exit', (code) => code && process.exit(code));
  const rounds = [];
  for (let round = 0; round <= 5; round++) {
    rounds.push([]);
    for (const child of children) rounds[round].push((child.send('go'), await once(child, 'message'))[0]);
  }
  for (const child of children) child.disconnect();
  // The first round warms the compiler up.
  const median = (figure, digits = 2) => rounds.slice(1).map(figure).sort((a, b) => a - b)[2].toFixed(digits);
  const ratios = ['cpu', 'wall', 'turns'].map((name) => median(([ours, theirs]) => ours[name] / theirs[name]));
  const waits = [0, 1].map((side) => median((round) => round[side].longest, 0));
  const cluster = median(([ours, , cluster]) => cluster.turns / ours.turns);
  console.log(`| TypeScript | redlock 5 | ${ratios.join(' | ')} | ${waits.join(' / ')} ms | ${cluster} |`);
}

if (process.argv[2]) serve(process.argv[2]);
else await compare();
