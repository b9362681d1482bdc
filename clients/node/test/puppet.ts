// The puppet of clients/rules. It replaces the driver, which is the layer around ioredis and node-redis.

import { advance, jump } from './fake-clock';

import { performance } from 'node:perf_hooks';
import { createInterface } from 'node:readline';
import { type Hold, LostError, type Options } from '../dist';
import type { Command, Driver, Transport } from '../dist/drivers/driver';
import { DriverLocks } from '../dist/locks';

const wires: Wire[] = [];
let events: string[] = [];
let locks: DriverLocks;
let hold: Hold;
let canceller: AbortController;

function say(...words: (string | number)[]): void {
  events.push([performance.now(), ...words].join(' '));
}

class Wire implements Transport {
  readonly channels = new Map<string, (text: string) => void>();
  private readonly number = wires.push(this) - 1;
  private readonly pending: { resolve: (reply: unknown) => void; reject: (error: Error) => void }[] = [];
  private onBreak?: (error: Error) => void;
  /** Settles with the latest command, because a connection replies in order. */
  private latest: Promise<unknown> = Promise.resolve();

  constructor(private readonly isDeaf: boolean) {}

  open(onBreak: (error: Error) => void): Promise<void> {
    this.onBreak = onBreak;
    return Promise.resolve();
  }

  send(command: Command): Promise<unknown> {
    if (!command[0].startsWith('LOCK.')) return Promise.allSettled([this.latest]).then(() => 'PONG');
    say('send', this.number, command.join(' '));
    this.latest = new Promise((resolve, reject) => this.pending.push({ resolve, reject }));
    return this.latest;
  }

  subscribe(channel: string, _isShard: boolean, onMessage: (text: string) => void): Promise<void> {
    if (this.isDeaf) return Promise.reject(new Error('NOPERM this user may not use the channel'));
    this.channels.set(channel, onMessage);
    return Promise.resolve();
  }

  close(): void {
    say('closed', this.number);
    this.channels.clear();
    for (const { reject } of this.pending.splice(0)) reject(new Error('the connection has closed'));
  }

  reply(text: string): void {
    const command = this.pending.shift();
    if (text === 'nil') command?.resolve(null);
    else if (/^\d+$/.test(text)) command?.resolve(Number(text));
    else command?.reject(new Error(text));
  }

  break(): void {
    this.onBreak?.(new Error('read ECONNRESET'));
    this.close();
  }
}

function open(isDeaf: boolean): void {
  const duplicate = () => Promise.resolve(new Wire(isDeaf));
  const driver: Driver = { prefix: '', watchers: new Set(), isClosed: () => false, duplicate };
  locks = new DriverLocks(driver, { handleSignals: false });
}

async function ask(fields: string[]): Promise<void> {
  const pairs = fields.map((field) => field.split('=') as [string, string]);
  const times = new Map(pairs.map(([name, value]) => [name, Number(value)]));
  canceller = new AbortController();
  const options: Options = {
    ttl: times.get('ttl'),
    wait: times.get('wait'),
    atLeast: times.get('at_least'),
    atMost: times.get('at_most'),
    cooldown: times.get('cooldown'),
    signal: canceller.signal,
  };
  try {
    hold = await locks.acquire('seat:42', options);
    say('granted', hold.token);
    hold.signal.addEventListener('abort', () => say('lost'));
  } catch (error) {
    say('failed', String(error));
  }
}

async function release(): Promise<void> {
  try {
    await hold.release();
    say('released ok');
  } catch (error) {
    say('released', error instanceof LostError ? 'lost' : `error ${String(error)}`);
  }
}

async function obey([order, ...words]: string[]): Promise<void> {
  const [first = '', ...rest] = words;
  if (order === 'jump') return jump(Number(first));
  if (order === 'open') open(first === 'deaf');
  else if (order === 'ask') void ask(words);
  else if (order === 'cancel') canceller.abort(new Error('cancelled'));
  else if (order === 'release') void release();
  else if (order === 'close') void locks.close();
  else if (order === 'reply') wires[Number(first)]?.reply(rest.join(' '));
  else if (order === 'break') wires[Number(first)]?.break();
  else if (order === 'notify') wires.forEach(({ channels }) => channels.get(first)?.(rest.join(' ')));
  else if (order !== 'advance') throw new Error(`unknown order ${order}`);
  await advance(order === 'advance' ? Number(first) : 0, () => events.length > 0);
}

async function main(): Promise<void> {
  process.removeAllListeners('warning');
  process.on('warning', ({ message }) => say('log', message));
  for await (const line of createInterface({ input: process.stdin })) {
    await obey(line.split(' '));
    say('done');
    console.log(events.join('\n'));
    events = [];
  }
}

void main();
