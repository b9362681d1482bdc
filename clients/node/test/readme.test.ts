// Runs the examples of README.md.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { host } from './clients';
import { eventually, LONG, type Program, ROOT, type Scene, type Server, suite } from './scene';

const PAGE = readFileSync(`${ROOT}/clients/node/README.md`, 'utf8');

function example(heading: string, index = 0): string {
  const section = PAGE.split('\n## ').find((text) => text.startsWith(`${heading}\n`)) ?? '';
  const code = [...section.matchAll(/```js\n(.*?)```/gs)][index]?.[1];
  assert.ok(code, `the page has no example under ${heading}`);
  return code;
}

/** Gives an example the address of our server. */
function replace(code: string, theirs: RegExp, ours: string): string {
  assert.match(code, theirs);
  return code.replace(theirs, ours);
}

async function expectSuccess(program: Program): Promise<void> {
  assert.equal(await program.ended, 0, program.output);
}

/** Runs an example that creates `redis` and `locks`, and writes with them. */
async function expectGuardedWrite(scene: Scene, code: string, port: number, master: Server): Promise<void> {
  const program = scene.node(`
    import { Redis } from 'ioredis';
    import { Locks } from 'redis-lock-client';
    ${replace(code, /\[\{ host: 'redis-1'.*\}\]/, JSON.stringify([{ host, port }]))}
    await locks.using('{k}', (signal, token) => locks.guard('{k}', token, 'SET', '{k}:guest', 'alice'));
    await redis.quit();`);
  await expectSuccess(program);
  assert.equal(await master.redis.get('{k}:guest'), 'alice');
}

suite('the README with each client', {
  async update(scene) {
    const { port, redis } = await scene.server();
    await redis.set('stock', 1);
    await expectSuccess(scene.withLocks({ port }, `${example('Update').repeat(2)} close();`));
    assert.equal(await redis.get('stock'), '0');
  },

  async options(scene) {
    const { port, redis } = await scene.server();
    await redis.set('prices:tea', 3);
    await redis.call('LOCK.ACQUIRE', 'prices', 'other', LONG, 'SHARED');
    for (const owner of ['one', 'two']) await redis.call('LOCK.ACQUIRE', 'printers', owner, LONG, 'LIMIT', 3);
    const program = scene.withLocks({ port }, `${example('Options')} console.log('price', price); close();`);
    await expectSuccess(program);
    assert.match(program.output, /price 3/);
    assert.equal(await redis.lpop('printers:jobs'), 'invoice');
    assert.deepEqual(await redis.mget('balance:a', 'balance:b'), ['70', '50']);
    assert.match(await redis.info('commandstats'), /cmdstat_lock\.commit:calls=2,/);
  },
});

suite('the README with ioredis', {
  async 'first lock'(scene) {
    const { port, redis } = await scene.server();
    await expectSuccess(scene.node(replace(example('First lock'), /localhost:6379/, `${host}:${port}`)));
    assert.deepEqual(await redis.keys('*'), ['seat:42:guest']);
  },

  async Sentinel(scene) {
    const master = await scene.server();
    const sentinel = await scene.bareServer(`sentinel monitor mymaster ${host} ${master.port} 1`);
    await expectGuardedWrite(scene, example('Sentinel and cluster'), sentinel.port, master);
  },

  async cluster(scene) {
    const node = await scene.server('cluster-enabled yes', 'cluster-port {port2}', `cluster-announce-ip ${host}`);
    await node.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16383);
    await eventually('the cluster is up', async () => (await node.redis.cluster('INFO')).includes('state:ok'));
    await expectGuardedWrite(scene, example('Sentinel and cluster', 1), node.port, node);
  },

  async tests(scene) {
    await expectSuccess(scene.node(example('Tests')));
  },
}, ['ioredis']);
