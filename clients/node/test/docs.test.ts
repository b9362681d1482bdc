import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { Queue } from 'bullmq';
import { host } from './clients';
import { eventually, ROOT, type Server, suite, times } from './scene';

const RECIPES = process.env.RECIPES ?? `${ROOT}/docs/RECIPES.md`;

/** The first program after a heading, for the server on this port. */
function programOf(page: string, heading: string, port: number): string {
  const code = readFileSync(page, 'utf8').split(heading)[1]?.match(/```js\n(.*?)```/s)?.[1] ?? '';
  assert.match(code, /localhost:6379/, `${page} has no program under ${heading}`);
  return code.replace('localhost:6379', `${host}:${port}`);
}

async function countCalls({ redis }: Server, command: string): Promise<number> {
  return Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(await redis.info('commandstats'))?.[1] ?? 0);
}

suite('programs with ioredis', {
  async BullMQ(scene) {
    const server = await scene.server();
    await server.take('account:{7}');
    const queue = new Queue('deposits', { connection: { host, port: server.port } });
    await times(10, () => queue.add('deposit', { id: 7, amount: 5 }));
    await queue.close();
    const program = scene.node(programOf(RECIPES, '## A BullMQ worker', server.port));
    await server.waiters('account:{7}', 10);
    program.child.kill('SIGTERM');
    await server.free('account:{7}');
    assert.equal(await program.ended, 0, program.output);
    assert.equal(await server.redis.get('account:{7}:balance'), '50');
    assert.equal(await countCalls(server, 'lock.guard'), 10, 'each job reads with guard');
    assert.equal(await countCalls(server, 'lock.commit'), 10, 'each job writes with commit');
  },
}, ['ioredis']);

suite('programs with node-redis', {
  async Express(scene) {
    const server = await scene.server();
    const listen = `0, '${host}', function () { console.log('port ' + this.address().port); }`;
    const program = scene.node(programOf(RECIPES, '## An Express handler', server.port).replace(/3000, '.*'/, listen));
    assert.ok(await program.prints(/port \d+\n/), program.output);
    const url = `http://${host}:${/port (\d+)/.exec(program.output)?.[1]}/seats/1/alice`;
    const book = async (signal?: AbortSignal) => (await fetch(url, { method: 'POST', signal })).status;

    await server.take('seat:{1}');
    const browser = new AbortController();
    const left = assert.rejects(book(browser.signal));
    await server.waiters('seat:{1}', 1);
    browser.abort();
    await left;
    await eventually('it leaves before its wait ends', async () => !(await server.info('seat:{1}', 'waiters')), 4000);
    await server.free('seat:{1}');
    assert.deepEqual((await times(4, () => book())).sort(), [201, 409, 409, 409]);
    assert.equal(await countCalls(server, 'lock.guard'), 4, 'each request reads with guard');
    assert.equal(await countCalls(server, 'lock.commit'), 1, 'the winner writes with commit');
    assert.equal(await server.redis.get('seat:{1}:guest'), 'alice', 'the data is in the slot of its lock');
  },
}, ['node-redis']);
