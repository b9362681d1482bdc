// The programs of examples/node stay exact through kills and lost replies.

import assert from 'node:assert/strict';
import { Queue } from 'bullmq';
import { host } from './clients';
import { eventually, type Program, type Scene, type Server, suite, type Tests } from './scene';
import { Trap } from './trap';

interface Fault {
  prey: 'request' | 'reply';
  kills: boolean;
}

function withEachFault(name: string, test: (scene: Scene, fault: Fault) => Promise<void>): Tests {
  return {
    [`${name} after a kill before the commit`]: (scene) => test(scene, { prey: 'request', kills: true }),
    [`${name} after a kill after the commit`]: (scene) => test(scene, { prey: 'reply', kills: true }),
    [`${name} after a lost request`]: (scene) => test(scene, { prey: 'request', kills: false }),
    [`${name} after a lost reply`]: (scene) => test(scene, { prey: 'reply', kills: false }),
  };
}

function startWorker(scene: Scene, port: number): Program {
  return scene.node(`
    process.env.REDIS_URL = 'redis://${host}:${port}';
    const { worker } = await import('./recipes/bullmq-deposits.mjs');
    worker.opts.stalledInterval = 100;`);
}

async function addDeposits(scene: Scene, { port }: Server, ...payments: string[]): Promise<Queue> {
  const queue = new Queue('deposits', { connection: { host, port } });
  scene.cleanups.push(() => queue.close());
  for (const payment of payments) await queue.add('deposit', { account: 7, amount: 100, payment });
  return queue;
}

async function finalBalance(server: Server, queue: Queue, jobs: number): Promise<number> {
  await eventually('the jobs end', async () => (await queue.getJobCountByTypes('completed', 'failed')) === jobs);
  assert.equal(await queue.getFailedCount(), 0);
  return Number(await server.redis.get('account:{7}:balance'));
}

suite('the recipe for BullMQ', {
  ...withEachFault('a deposit counts once', async (scene, { prey, kills }) => {
    const server = await scene.server();
    const trap = await Trap.before(server, scene);
    const queue = await addDeposits(scene, server, 'payment-1');
    let worker = startWorker(scene, trap.port);
    // By default, BullMQ forgives a job only one dead worker.
    for (const next of kills ? (['request', prey] as const) : [prey]) {
      const breakConnection = await trap.catch(next);
      if (kills) {
        await worker.kill();
        await server.redis.del('account:{7}', 'bull:deposits:1:lock', 'bull:deposits:stalled-check'); // as if they had expired
        worker = startWorker(scene, trap.port);
      }
      breakConnection();
    }
    assert.equal(await finalBalance(server, queue, 1), 100);
  }),

  async 'a payment counts once, whatever ID its jobs get'(scene) {
    const server = await scene.server();
    startWorker(scene, server.port);
    const queue = await addDeposits(scene, server, 'payment-1', 'payment-1');
    assert.equal(await finalBalance(server, queue, 2), 100);
    await queue.obliterate();
    const newQueue = await addDeposits(scene, server, 'payment-2');
    assert.equal(await finalBalance(server, newQueue, 1), 200);
    assert.ok(await newQueue.getJob('1'), 'the new queue has reused an ID');
  },

  async 'running jobs finish after SIGTERM'(scene) {
    const server = await scene.server();
    await server.take('account:{7}');
    const queue = await addDeposits(scene, server, 'payment-1', 'payment-2', 'payment-3');
    const worker = startWorker(scene, server.port);
    await server.waiters('account:{7}', 3);
    worker.child.kill('SIGTERM');
    await server.free('account:{7}');
    assert.equal(await worker.ended, 0, worker.output);
    assert.equal(await finalBalance(server, queue, 3), 300);
  },
}, ['ioredis']);

async function startWeb(scene: Scene, port: number) {
  const program = scene.node(`
    Object.assign(process.env, { REDIS_URL: 'redis://${host}:${port}', PORT: 0 });
    const { server } = await import('./recipes/express-seats.mjs');
    if (!server.listening) await new Promise((resolve) => server.once('listening', resolve));
    console.log('port ' + server.address().port);`);
  assert.ok(await program.prints(/port \d+\n/), program.output);
  const seat = `http://${host}:${/port (\d+)/.exec(program.output)?.[1]}/seats/1`;
  const book = async (guest: string, signal?: AbortSignal) => (await fetch(`${seat}/${guest}`, { method: 'POST', signal })).status;
  return { program, book };
}

suite('the recipe for Express', {
  ...withEachFault('a guest who asks again has the seat', async (scene, { prey, kills }) => {
    const server = await scene.server();
    const trap = await Trap.before(server, scene);
    let web = await startWeb(scene, trap.port);
    const first = web.book('alice').catch(() => 'no answer');
    const breakConnection = await trap.catch(prey);
    if (kills) {
      await web.program.kill();
      await server.redis.del('seat:{1}'); // as if it had expired
      web = await startWeb(scene, trap.port);
    }
    breakConnection();
    assert.deepEqual([await first, await web.book('alice'), await web.book('bob')], [kills ? 'no answer' : 503, 201, 409]);
    assert.equal(await server.redis.get('seat:{1}:guest'), 'alice');
  }),

  async 'a guest who leaves stops waiting, and one of the others gets the seat'(scene) {
    const server = await scene.server();
    const { book } = await startWeb(scene, server.port);
    await server.take('seat:{1}');
    const browser = new AbortController();
    const left = assert.rejects(book('alice', browser.signal));
    await server.waiters('seat:{1}', 1);
    browser.abort();
    await left;
    await eventually('it leaves before its wait ends', async () => !(await server.info('seat:{1}', 'waiters')), 4000);
    await server.free('seat:{1}');
    assert.deepEqual((await Promise.all(['bob', 'carol', 'dave'].map((guest) => book(guest)))).sort(), [201, 409, 409]);
  },
}, ['node-redis']);
