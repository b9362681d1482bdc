// Frees locks and queue positions at the end of the process. The event loop must not run any more, because the work
// would go on without its lock. So a thread sends the commands while the main thread stands still.

import { Worker } from 'node:worker_threads';
import type { Endpoint, Command } from './drivers/driver';
import { textOf } from './errors';
import { now, RELEASE_MS } from './time';

/** On a busy machine, the start of a thread can take longer than RELEASE_MS. */
const START_MS = 3000;
/** Counts the threads that all copies of this package have started. */
const OUR_THREADS = Symbol.for('redis-lock-client.threads');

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

// The thread's code is a string, because bundlers would leave out a separate file.
const PROGRAM = `
  const { parentPort, workerData: steps } = require('node:worker_threads');
  const step = () => (Atomics.add(steps, 0, 1), Atomics.notify(steps, 0));
  const send = ({ socket, tls, text }) => new Promise((resolve) => {
    require(tls ? 'node:tls' : 'node:net').connect(socket).on('error', resolve).on('end', resolve).resume().write(text);
  });
  parentPort.once('message', (batches) => {
    Promise.allSettled(batches.map(send)).then(step);
    step();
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
    const holdsUp = command[0].endsWith('RELEASE') && index < commands.length - 1;
    return holdsUp ? [['MULTI'], command, ['EXEC']] : [command];
  });
}

function batchFor({ socket, tls, username, password, db }: Endpoint, commands: Command[]): object {
  const login: Command[] = [];
  if (username || password) login.push(['AUTH', username || 'default', password ?? '']);
  if (db) login.push(['SELECT', String(db)]);
  return { socket, tls, text: [...login, ...commands].map(encode).join('') + encode(['QUIT']) };
}

/**
 * Node has no list of its threads, but it numbers them in order. So a number above the count of our own threads shows
 * that the program has started one. Only the main thread stands still, so that thread could go on with the work.
 */
function followsForeignThread(thread: Worker): boolean {
  const counts = globalThis as { [OUR_THREADS]?: number };
  counts[OUR_THREADS] = (counts[OUR_THREADS] ?? 0) + 1;
  return thread.threadId !== counts[OUR_THREADS];
}

function commandsOf(requests: ExitRequest[]): Command[] {
  return requests.map((request) => request.endCommand()).filter((command) => !!command);
}

/** Returns a counter, which becomes 1 when the thread has started, and 2 when it is done. */
function startThread(router: ExitRouter, requests: ExitRequest[]): Int32Array | undefined {
  const endpoints = router.endpoints();
  if (endpoints.length === 0 || commandsOf(requests).length === 0) return;
  const steps = new Int32Array(new SharedArrayBuffer(4));
  try {
    // NODE_OPTIONS could load the program's own code into the thread.
    const env = { ...process.env, NODE_OPTIONS: '' };
    const thread = new Worker(PROGRAM, { eval: true, execArgv: [], env, workerData: steps });
    thread.unref();
    const commands = commandsOf(followsForeignThread(thread) ? requests.filter(({ isWorking }) => !isWorking) : requests);
    if (commands.length === 0) return;
    // Each master of a cluster gets all commands, and refuses those for the slots of others.
    thread.postMessage(endpoints.map((endpoint) => batchFor(endpoint, withoutWaits(commands))));
    return steps;
  } catch (error) {
    console.error(`redis-lock: the locks of this process stay until their leases expire: ${textOf(error)}`);
  }
}

export function endInThread(requests: ExitRequest[]): void {
  const threads = [...new Set(requests.map(({ router }) => router))].flatMap((router) => {
    const own = requests.filter((request) => request.router === router);
    const steps = startThread(router, own);
    return steps ? [{ steps, own, openingMs: router.openingMs() }] : [];
  });
  // The thread cannot use the open connections, so a distant server gets the time for a new one.
  const connectMs = 2 * Math.max(0, ...threads.map(({ openingMs }) => openingMs));
  for (const [step, ms] of [START_MS, connectMs + RELEASE_MS].entries()) {
    const end = now() + ms;
    for (const { steps } of threads) Atomics.wait(steps, 0, step, end - now());
  }
  const unfinished = threads.filter(({ steps }) => Atomics.load(steps, 0) < 2).flatMap(({ own }) => own);
  for (const { label } of unfinished.filter((request) => request.logsRelease && request.endCommand())) {
    console.error(`redis-lock: ${label}: the release at the exit got no answer, so the lock may stay until its lease expires`);
  }
}
