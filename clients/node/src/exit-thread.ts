// Frees locks and queue positions at the end of the process. The event loop must not run any more, because the work
// would go on without its lock. So a thread sends the commands while the main thread stands still.

import { Worker } from 'node:worker_threads';
import type { Command, Endpoint } from './drivers/driver';
import { textOf } from './errors';
import { now, MAX_RELEASE_WAIT_MS } from './time';

/** On a busy machine, the start of a thread can take longer than MAX_RELEASE_WAIT_MS. */
const START_MS = 3000;
/** Counts the threads that all copies of this package have started. */
const OUR_THREADS = Symbol.for('redis-lock-client.threads');

/** The stages of a thread. It reports them in shared memory, because a message would need the event loop. */
const STARTING = 0;
const SENDING = 1;
const DONE = 2;

interface ExitRouter {
  endpoints(): Endpoint[];
  openingMs(): number;
}

/** A wait or a hold, as the end of the process sees it. */
export interface ExitRequest {
  readonly router: ExitRouter;
  readonly settings: { handleSignals?: boolean | undefined };
  readonly label: string;
  /** Whether a failed release must be logged. */
  readonly logsRelease: boolean;
  /** Whether the work has the lock, and has not ended. */
  readonly isWorking: boolean;
  /** Returns the command that ends the request now, if one is needed. */
  endCommand(): Command | undefined;
}

/** The thread that ends the requests of one router. */
interface ExitThread {
  /** Its only element is the stage. */
  readonly stage: Int32Array;
  readonly requests: ExitRequest[];
  readonly openingMs: number;
}

/** All that a thread writes to one server. */
interface Batch extends Pick<Endpoint, 'socket' | 'tls'> {
  text: string;
}

// The thread's code is a string, because bundlers would leave out a separate file.
// It reads no reply. Each batch ends with QUIT, so the server ends the connection when it has run the commands.
const PROGRAM = `
  const { parentPort, workerData: stage } = require('node:worker_threads');
  function report(reached) {
    Atomics.store(stage, 0, reached);
    Atomics.notify(stage, 0);
  }
  function send({ socket, tls, text }) {
    return new Promise((resolve) => {
      const connection = require(tls ? 'node:tls' : 'node:net').connect(socket);
      connection.on('error', resolve);
      connection.on('end', resolve);
      connection.resume();
      connection.write(text);
    });
  }
  parentPort.once('message', (batches) => {
    Promise.allSettled(batches.map(send)).then(() => report(${DONE}));
    report(${SENDING});
  });`;

function encode(command: Command): string {
  const words = command.map((word) => `$${Buffer.byteLength(word)}\r\n${word.toString()}\r\n`);
  return `*${words.length}\r\n${words.join('')}`;
}

/**
 * The server drops the commands behind a waiting one when the process ends. So each release that is not the last
 * command goes into a transaction, where the release cannot wait for a replica.
 */
function withoutWaits(commands: Command[]): Command[] {
  return commands.flatMap((command, index): Command[] => {
    const isRelease = command[0].endsWith('RELEASE');
    const isLast = index === commands.length - 1;
    return isRelease && !isLast ? [['MULTI'], command, ['EXEC']] : [command];
  });
}

function batchFor({ socket, tls, username, password, db }: Endpoint, commands: Command[]): Batch {
  const login: Command[] = [];
  if (username || password) login.push(['AUTH', username || 'default', password ?? '']);
  if (db) login.push(['SELECT', String(db)]);
  const all: Command[] = [...login, ...commands, ['QUIT']];
  return { socket, tls, text: all.map(encode).join('') };
}

/** Counts a thread that this package has just started, and returns the count. */
function countOurThread(): number {
  const shared = globalThis as { [OUR_THREADS]?: number };
  const count = (shared[OUR_THREADS] ?? 0) + 1;
  shared[OUR_THREADS] = count;
  return count;
}

function commandsOf(requests: ExitRequest[]): Command[] {
  return requests.map((request) => request.endCommand()).filter((command) => command !== undefined);
}

/** Returns nothing if there is nothing to send, or if the thread cannot start. */
function startThread(router: ExitRouter, requests: ExitRequest[]): ExitThread | undefined {
  const endpoints = router.endpoints();
  if (endpoints.length === 0 || commandsOf(requests).length === 0) return undefined;
  const stage = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  try {
    // NODE_OPTIONS could load the program's own code into the thread.
    const env = { ...process.env, NODE_OPTIONS: '' };
    const worker = new Worker(PROGRAM, { eval: true, execArgv: [], env, workerData: stage });
    worker.unref();
    // Only the main thread stands still. A thread of the program could go on with the work, so that work keeps its lock.
    // Node has no list of its threads, but it numbers them from 1. So any number but our own count shows such a thread.
    // Node does not promise that numbering, so the tests of the exit check it.
    const ourThreads = countOurThread();
    const programHasThreads = worker.threadId !== ourThreads;
    const safeToEnd = programHasThreads ? requests.filter(({ isWorking }) => !isWorking) : requests;
    const commands = withoutWaits(commandsOf(safeToEnd));
    if (commands.length === 0) return undefined;
    // Each master of a cluster gets all commands, and refuses those for the slots of others.
    worker.postMessage(endpoints.map((endpoint) => batchFor(endpoint, commands)));
    return { stage, requests, openingMs: router.openingMs() };
  } catch (error) {
    console.error(`redis-lock: the locks of this process stay until their leases expire: ${textOf(error)}`);
    return undefined;
  }
}

/** Stops the main thread while any of the threads is at this stage, but for at most `ms` in all. */
function waitWhile(stage: number, threads: ExitThread[], ms: number): void {
  const end = now() + ms;
  for (const thread of threads) Atomics.wait(thread.stage, 0, stage, end - now());
}

function logUnfinished(thread: ExitThread): void {
  if (Atomics.load(thread.stage, 0) === DONE) return;
  for (const request of thread.requests) {
    if (!request.logsRelease || !request.endCommand()) continue;
    const text = 'the release at the exit got no answer, so the lock may stay until its lease expires';
    console.error(`redis-lock: ${request.label}: ${text}`);
  }
}

/** Sends the last command of each request, and returns when the servers have run them or the time is over. */
export function endInThread(requests: ExitRequest[]): void {
  const routers = new Set(requests.map(({ router }) => router));
  const threads: ExitThread[] = [];
  for (const router of routers) {
    const own = requests.filter((request) => request.router === router);
    const thread = startThread(router, own);
    if (thread) threads.push(thread);
  }
  // A thread cannot use the open connections, so a distant server gets the time for a new one.
  const slowestOpeningMs = Math.max(0, ...threads.map(({ openingMs }) => openingMs));
  waitWhile(STARTING, threads, START_MS);
  waitWhile(SENDING, threads, 2 * slowestOpeningMs + MAX_RELEASE_WAIT_MS);
  for (const thread of threads) logUnfinished(thread);
}
