import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { host, type Target } from './clients';
import { eventually, LONG, Program, type Scene, type Server, suite } from './scene';

/** Runs the code in a process that holds a lock, and checks how the process ends, and that the lock is then free. */
async function ends(scene: Scene, code: string, status: unknown, server?: Server, target?: Target): Promise<void> {
  const { port, redis } = server ?? (await scene.server());
  const program = scene.withLocks(target ?? { port }, `
    const hold = await locks.acquire('k');
    const terminate = () => (process.kill(process.pid, 'SIGTERM'), setTimeout(() => {}, ${LONG}));
    ${code}`);
  assert.equal(await program.ended, status, program.output);
  assert.equal(await redis.exists('k'), 0);
}

suite('the end of the process', {
  'the end of the program': (scene) => ends(scene, 'close()', 0),
  'a client that does not keep the process alive': (scene) => ends(scene, '(client.stream ?? client).unref()', 0),

  async 'a connection for blocked requests does not keep the process alive'(scene) {
    const server = await scene.server();
    await server.take('k');
    const program = scene.withLocks({ port: server.port }, `
      let hasBlocked = false;
      process.stdin.resume().on('end', () => (hasBlocked = true));
      while (!hasBlocked) await locks.acquire('k', { wait: 300 }).catch(() => {});
      (client.stream ?? client).unref();`);
    await eventually('a block', async () => /blocked_clients:1/.test(await server.redis.info('clients')));
    program.child.stdin.end();
    assert.equal(await program.ended, 0, program.output);
  },

  async 'TLS, a password and a database'(scene) {
    const folder = scene.folder();
    const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=test';
    await new Program('openssl', [...request.split(' '), '-addext', `subjectAltName=IP:${host}`], folder).ended;
    const server = await scene.server(
      `tls-port {port2}\ntls-cert-file ${folder}/cert\ntls-key-file ${folder}/key\ntls-auth-clients no`,
      'user app on >sécret ~* &*:grants:* +@all',
    );
    await server.redis.call('ACL', 'SETUSER', 'default', '-lock.release');
    await server.redis.select(3);
    const ca = readFileSync(`${folder}/cert`, 'utf8');
    const target = { port: server.port + 1, ca, username: 'app', password: 'sécret', db: 3 };
    await ends(scene, `await hold.guard('SET', 'n', 1); terminate()`, 'SIGTERM', server, target);
    assert.equal(await server.redis.get('n'), '1');
  },

  async Sentinel(scene) {
    const master = await scene.server();
    const { port } = await scene.bareServer(`sentinel monitor main ${host} ${master.port} 1`);
    await ends(scene, `await hold.guard('SET', 'n', 1); close()`, 0, master, { port, kind: 'sentinel' });
  },
});

suite('the end of the process with ioredis', {
  async 'the host and port that a Connector replaces get no password'(scene) {
    const [server, bystander] = [await scene.server(), await scene.server()];
    const program = scene.node(`
      import { connect } from 'node:net';
      import { AbstractConnector, Redis } from 'ioredis';
      import { Locks } from 'redis-lock-client';
      class Connector extends AbstractConnector {
        async connect() {
          this.connecting = true;
          return (this.stream = connect(${server.port}, '${host}'));
        }
      }
      const client = new Redis({ Connector, host: '${host}', port: ${bystander.port}, username: 'default', password: 'secret' });
      await new Locks(client).acquire('k');
      process.exit();`);
    assert.equal(await program.ended, 0, program.output);
    assert.doesNotMatch(await bystander.redis.info('commandstats'), /auth|lock/i);
  },
}, ['ioredis']);

suite('signals and exits', {
  async 'a release that waits for a replica holds up no other'(scene) {
    const server = await scene.server();
    await ends(scene, `
      await locks.acquire('other');
      const setting = ['CONFIG', 'SET', 'redislock.confirm-grants', 'yes'];
      await (client.call ? client.call(...setting) : client.sendCommand(setting));
      terminate()`, 'SIGTERM', server);
    assert.equal(await server.redis.exists('other'), 0);
  },

  async 'a lock stays if a worker thread may do its work, and a wait ends'(scene) {
    const server = await scene.server();
    await server.take('taken');
    for (const [key, onSignal] of [['signal', ''], ['exit', `process.on('SIGTERM', () => process.exit());`]] as const) {
      const program = scene.node(`
        import { Worker } from 'node:worker_threads';
        import { connect } from './clients.js';
        new Worker('setInterval(() => {}, 1000)', { eval: true, execArgv: [] }).unref();
        const { client } = await connect('ioredis', { port: ${server.port} });
        const locks = new (await import('redis-lock-client')).Locks(client, { ttl: ${LONG} });
        ${onSignal}
        await locks.using('${key}', () => locks.acquire('taken'));`);
      await server.waiters('taken', 1);
      program.child.kill('SIGTERM');
      await program.ended;
      assert.deepEqual([await server.redis.exists(key), await server.info('taken', 'waiters')], [1, 0]);
    }
  },

  'an uncaught error': (scene) => ends(scene, 'throw new Error()', 1),

  'a program that handles the signal keeps its lock': (scene) => ends(scene, `
    process.prependOnceListener('SIGTERM', () => setTimeout(async () => {
      await hold.guard('SET', 'n', 1);
      process.exit(7);
    }, 200));
    terminate();`, 7),

  'a library that ends the process only as the last listener': (scene) => ends(scene, `
    process.on('SIGTERM', function last() {
      if (process.listenerCount('SIGTERM') === 1) process.off('SIGTERM', last), terminate();
    });
    terminate();`, 'SIGTERM'),

  async 'atLeast outlives the process'(scene) {
    const server = await scene.server();
    await ends(scene, `await locks.acquire('job', { atLeast: ${2 * LONG}, shared: true }); process.exit()`, 0, server);
    assert.equal(await server.redis.exists('job'), 1);
  },

  async 'exit listeners still have the lock'(scene) {
    const server = await scene.server();
    const listen = `
      const { execFileSync } = await import('node:child_process');
      process.once('exit', () => {
        process.exitCode = 6 + Number(execFileSync('redis-cli', ['-p', '${server.port}', 'EXISTS', 'k']));
      });`;
    await ends(scene, `${listen} setImmediate(() => process.exit())`, 7, server);
    const late = scene.withLocks({ port: server.port }, `await locks.acquire('k'); ${listen} process.exit()`);
    assert.equal(await late.ended, 7, late.output);
  },

  async 'the process has listeners only while it has locks'(scene) {
    const { port } = await scene.server();
    const program = scene.node(`
      import assert from 'node:assert/strict';
      import { setTimeout as sleep } from 'node:timers/promises';
      import { connect } from './clients.js';
      const { client, close } = await connect('ioredis', { port: ${port} });
      const state = () => String([process.reallyExit, Reflect.ownKeys(process).length,
        ['SIGTERM', 'SIGINT', 'exit', 'newListener', 'removeListener'].map((name) => process.listenerCount(name))]);
      const before = state();
      const locks = new (await import('redis-lock-client')).Locks(client);
      assert.equal(state(), before);
      await locks.using('k', { handleSignals: false }, () => assert.equal(process.listenerCount('SIGTERM'), 0));
      await locks.using('k', () => assert.equal(process.listenerCount('SIGTERM'), 1));
      for (let turn = 0; turn < 500 && state() !== before; turn++) await sleep(10);
      assert.equal(state(), before);
      close();`);
    assert.equal(await program.ended, 0, program.output);
  },

  'a signal just after the last lock': (scene) => ends(scene, 'await hold.release(); terminate()', 'SIGTERM'),

  'two copies of the package free their locks': (scene) => ends(scene, `
    const require = (await import('node:module')).createRequire(process.cwd() + '/');
    for (const file in require.cache) if (file.includes('/node/dist/')) delete require.cache[file];
    await hold.release();
    await locks.acquire('k', { shared: true });
    await new (require('redis-lock-client').Locks)(client).acquire('k', { shared: true, ttl: ${LONG} });
    terminate();`, 'SIGTERM'),

  async 'a frozen server does not stop the exit'(scene) {
    const server = await scene.server();
    const program = scene.withLocks({ port: server.port }, `await locks.acquire('k'); console.log('held');`);
    assert.ok(await program.prints(/held/));
    server.program.child.kill('SIGSTOP');
    program.child.kill('SIGINT');
    assert.equal(await program.ended, 'SIGINT');
  },
}, ['ioredis']);
