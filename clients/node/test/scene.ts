import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, execFileSync, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import 'redis'; // Loading it later would block the timers of running tests.
import { Locks, type Options } from 'redis-lock-client';
import { connect, host, ignore, LIBRARIES, type Library, type Target } from './clients';

export const ROOT = resolve(__dirname, '../../..');
const MODULE = resolve(process.env.REDIS_LOCK_MODULE ?? join(ROOT, 'target/release/libredis_lock.so'));
const SERVER = process.env.REDIS_SERVER ?? 'redis-server';
const PATIENCE_MS = 60_000;
/** With this lease, no extension and no expiry can hide a fault within a test. */
export const LONG = 600_000;

export async function eventually(what: string, condition: () => unknown, ms = PATIENCE_MS): Promise<void> {
  const end = performance.now() + ms;
  while (!(await condition())) {
    assert.ok(performance.now() < end, `${what}: not within ${ms} ms`);
    await sleep(10);
  }
}

export async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort');
}

export const times = <T>(length: number, task: () => Promise<T>) => Promise.all(Array.from({ length }, task));

export class Program {
  readonly child: ChildProcessWithoutNullStreams;
  output = '';
  /** The exit code or the signal. */
  readonly ended: Promise<unknown>;

  constructor(command: string, args: string[], cwd: string) {
    this.child = spawn(command, args, { cwd });
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on('data', (data) => (this.output += data));
    this.ended = once(this.child, 'close').then(() => this.child.exitCode ?? this.child.signalCode);
  }

  /** Returns false if the program ends first. */
  async prints(text: RegExp): Promise<boolean> {
    await eventually(`the output ${text}`, () => text.test(this.output) || this.child.stdout.closed);
    return text.test(this.output);
  }

  kill(): Promise<unknown> {
    this.child.kill('SIGKILL');
    return this.ended;
  }
}

/** Redis 8.12 starts no cluster node without TLS unless a setting waives that. Its release candidates are called 8.11. */
function demandsTlsOnTheBus(): boolean {
  const line = execFileSync(SERVER, ['--version'], { encoding: 'utf8' });
  const [, major, minor] = /^Redis .*?v=(\d+)\.(\d+)/.exec(line) ?? [];
  return Number(major) > 8 || (Number(major) === 8 && Number(minor) >= 11);
}

/** A server on loopback. `{port2}` in a setting stands for the port after its own. */
export class Server {
  port = 0;
  program!: Program;
  redis!: Redis;

  constructor(private readonly folder: string, private readonly settings: string[]) {}

  async start(port: number): Promise<boolean> {
    this.port = port;
    const lines = [`bind ${host}`, `port ${port}`, ...this.settings].join('\n');
    writeFileSync(join(this.folder, 'redis.conf'), lines.replace('{port2}', String(port + 1)) + '\n');
    const args = ['redis.conf', ...(lines.includes('sentinel monitor') ? ['--sentinel'] : [])];
    this.program = new Program(SERVER, args, this.folder);
    this.redis = new Redis({ host, port, lazyConnect: true, disconnectTimeout: 0 }).on('error', ignore);
    return this.program.prints(/Ready to accept connections|Sentinel ID is/);
  }

  kill(): Promise<unknown> {
    this.redis.disconnect();
    return this.program.kill();
  }

  /** The first value of this field in LOCK.INFO. */
  async info(key: string, field: string): Promise<unknown> {
    const words = ((await this.redis.call('LOCK.INFO', key)) as unknown[]).flat(2);
    return words[words.indexOf(field) + 1];
  }

  waiters(key: string, count: number): Promise<void> {
    return eventually(`${count} wait for ${key}`, async () => (await this.info(key, 'waiters')) === count);
  }

  async take(key: string): Promise<number> {
    return Number(await this.redis.call('LOCK.ACQUIRE', key, 'other', LONG));
  }

  free(key: string): Promise<unknown> {
    return this.redis.call('LOCK.RELEASE', key, 'other');
  }
}

// Ports count up, so that no test gets the port of a server that another test has killed.
// tests/ports.txt lists the range.
let ports = randomInt(1000);
const nextPort = (): number => 4000 + (ports++ % 1000) * 2;

/** Everything that one test starts. */
export class Scene {
  readonly cleanups: (() => unknown)[] = [];

  constructor(readonly library: Library) {}

  folder(): string {
    const folder = mkdtempSync(join(tmpdir(), 'redis-lock-'));
    this.cleanups.push(() => rmSync(folder, { recursive: true, maxRetries: 5 }));
    return folder;
  }

  async bareServer(...settings: string[]): Promise<Server> {
    const server = new Server(this.folder(), settings);
    this.cleanups.push(() => server.kill());
    for (let tries = 0; tries < 20; tries++) if (await server.start(nextPort())) return server;
    assert.fail(server.program.output);
  }

  server(...settings: string[]): Promise<Server> {
    if (settings.includes('cluster-enabled yes') && demandsTlsOnTheBus()) settings.push('cluster-bus-port-protected-mode no');
    return this.bareServer(`loadmodule ${MODULE}`, 'save ""', ...settings);
  }

  async locks(target: Target, options?: Options): Promise<Locks> {
    const { client, close } = await connect(this.library, target);
    this.cleanups.push(close);
    return new Locks(client, options);
  }

  async simple(...settings: string[]): Promise<{ server: Server; redis: Redis; locks: Locks }> {
    const server = await this.server(...settings);
    return { server, redis: server.redis, locks: await this.locks({ port: server.port }, { ttl: LONG }) };
  }

  node(code: string): Program {
    const program = new Program(process.execPath, ['--input-type=module', '-e', code], __dirname);
    this.cleanups.push(() => program.kill());
    return program;
  }

  /** Runs code that has `locks` and `close` in another process. */
  withLocks(target: Target, code: string): Program {
    return this.node(`
      import { Locks } from 'redis-lock-client';
      import { connect } from './clients.js';
      const { client, close } = await connect('${this.library}', ${JSON.stringify(target)});
      const locks = new Locks(client, { ttl: ${LONG} });
      ${code}`);
  }
}

export type Tests = Record<string, (scene: Scene, context: TestContext) => Promise<void>>;

export function suite(title: string, tests: Tests, libraries: readonly Library[] = LIBRARIES): void {
  void describe(title, { concurrency: 4 }, () => {
    for (const [name, test] of Object.entries(tests)) {
      for (const library of libraries) {
        void it(`${name} (${library})`, { timeout: Number(process.env.TEST_MS ?? 2 * PATIENCE_MS) }, (context) => {
          const scene = new Scene(library);
          context.after(async () => {
            for (const cleanup of scene.cleanups.reverse()) await cleanup();
          });
          return test(scene, context);
        });
      }
    }
  });
}
