// The worker of clients/conformance:  node worker.js LIBRARY NAME=VALUE...

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Commands, HaltedError, type Hold, Locks, type Options, type Write } from 'redis-lock-client';
import { connect, ignore, type Library, type Target } from './clients';

type Fields = Partial<Record<string, string>>;

const fieldsOf = (words: string[]) => Object.fromEntries(words.map((word) => word.split(/=(.*)/))) as Fields;
const number = (text?: string) => (text === undefined ? undefined : Number(text));
const keysOf = ({ key = '' }: Fields) => key.split(',');

function kindOf(error: Error): string | undefined {
  if (error instanceof HaltedError) return `halted ${error.commandNumber}`;
  return /^(lost|taken|quarantine|deadlock|nested|unconfirmed)/.exec(error.name.toLowerCase())?.[0];
}

function optionsOf({ ttl, wait, at_least, at_most, cooldown, limit, shared, name }: Fields): Options {
  const times = { ttl: number(ttl), wait: number(wait), atLeast: number(at_least), atMost: number(at_most) };
  return { ...times, cooldown: number(cooldown), limit: number(limit), shared: shared === '1', name };
}

/** Takes each lock inside the one before. */
async function nest(locks: Locks, [first, ...rest]: string[]): Promise<void> {
  if (first === undefined) return;
  const fields = fieldsOf(first.split(' '));
  await locks.using(keysOf(fields), optionsOf(fields), () => nest(locks, rest));
}

function outcome(call: Promise<unknown>): Promise<string> {
  return call.then(() => 'ok', (error: Error) => `${kindOf(error) ?? 'error'} ${error.message}`);
}

async function crowd(locks: Locks, { callers, turns = '1', key = '', log, reads, cancel }: Fields): Promise<void> {
  const counts = { ok: 0, taken: 0, lost: 0, cancelled: 0, error: 0 };
  async function turn(name: string): Promise<void> {
    const signal = cancel ? AbortSignal.timeout(Math.round(Math.random() * Number(cancel))) : undefined;
    try {
      await locks.using(name, { signal }, async (_, token) => {
        while (reads) await locks.guard(name, token, 'EXISTS', 'data');
        if (log) await locks.guard(name, token, 'RPUSH', log, token);
      });
      counts.ok++;
    } catch (error) {
      const kind = error === signal?.reason ? 'cancelled' : kindOf(error as Error);
      if (kind === 'cancelled' || kind === 'taken' || kind === 'lost') counts[kind]++;
      else if (counts.error++ === 0) console.error(error);
    }
  }
  await Promise.all(Array.from({ length: Number(callers) }, async (_, caller) => {
    for (let done = 0; done < Number(turns); done++) await turn(key.replaceAll('#', String(caller)));
  }));
  console.log('crowd', Object.entries(counts).map((entry) => entry.join('=')).join(' '));
}

function blockLoop(ms?: string): void {
  if (ms) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(ms));
}

/** Calls `guard` or `commit`, as the first word says. */
function send(locks: Locks, key: string, token: number, [verb, ...words]: string[]): Promise<unknown> {
  if (verb === 'guard') return locks.guard(key, token, ...(words as Write));
  const commands = words.join(' ').split(' then ').map((command) => command.split(' ') as Write);
  return locks.commit(key, token, commands, verb === 'commit2' ? { replicas: 2 } : undefined);
}

async function runJob(locks: Locks, token: number, fields: Fields, say: (text: string) => void): Promise<void> {
  const { key = '', times = '1', until, claim } = fields;
  for (const verb of ['guard', 'commit']) {
    const words = fields[verb]?.split(',');
    if (!words) continue;
    for (let done = 0; done < Number(times); done++) await send(locks, key, token, [verb, ...words]);
    say('ran');
  }
  while (until && !(await locks.guard(key, token, 'EXISTS', until))) await sleep(500);
  if (!claim) return;
  if (await locks.guard(key, token, 'HEXISTS', '{k}winners', claim)) return say('won');
  if (Number(await locks.guard(key, token, 'GET', '{k}stock')) <= 0) return;
  await locks.commit(key, token, [['DECR', '{k}stock'], ['HINCRBY', '{k}winners', claim, 1]]);
  say('won');
}

function writesOf({ update: key = '', writes, claim_in_update: user }: Fields, [first, stock]: unknown[]): Commands {
  if (user && first) return [['HEXISTS', '{k}winners', user]];
  if (user) return Number(stock) > 0 ? [['DECR', '{k}stock'], ['HINCRBY', '{k}winners', user, 1]] : [];
  if (writes === 'none') return [];
  if (writes === 'raise') throw new Error('the function has failed');
  const set = ['SET', key, Number(first) + 1];
  return writes === 'halt' ? [set, ['HINCRBY', key, 'f', 1], ['DEL', key]] : [set];
}

async function update(locks: Locks, fields: Fields, options: Options, say: (text: string) => void): Promise<void> {
  const { key = '', update: data = '', claim_in_update: user } = fields;
  const reads = user ? [['HEXISTS', '{k}winners', user], ['GET', '{k}stock']] : [['GET', data]];
  const replies = await locks.update(key, reads, async (read, signal) => {
    say('held 0');
    if (fields.work) await sleep(Number(fields.work), undefined, { signal }).catch(ignore);
    say('done');
    return writesOf(fields, read);
  }, options);
  if (replies.length > 0) say(user ? 'won' : 'ran');
}

function use(locks: Locks, fields: Fields, options: Options, say: (text: string) => void): Promise<void> {
  return locks.using(keysOf(fields), options, async (signal, token) => {
    say(`held ${token}`);
    blockLoop(fields.busy);
    try {
      await runJob(locks, token, fields, say);
      await sleep(number(fields.work), undefined, { signal }).catch(ignore);
    } finally {
      say('done');
    }
  });
}

async function call(locks: Locks, fields: Fields): Promise<void> {
  const say = (text: string) => console.log(`call ${fields.id} ${Date.now()} ${text}`);
  blockLoop(fields.busy_before);
  const signal = fields.cancel ? AbortSignal.timeout(Number(fields.cancel)) : undefined;
  say('asks');
  const run = (fields.update ?? fields.claim_in_update) ? update : use;
  const result = run(locks, fields, { ...optionsOf(fields), signal }, say);
  const isCancelled = await result.then(() => false, (error) => error === signal?.reason);
  say(`result ${isCancelled ? 'cancelled' : await outcome(result)}`);
}

/** Runs the step for each number below `count`, 32 at a time. */
async function forEach(count: number, step: (index: number) => Promise<unknown>): Promise<void> {
  let next = 0;
  await Promise.all(Array.from({ length: 32 }, async () => {
    while (next < count) await step(next++);
  }));
}

async function keep(locks: Locks, fields: Fields, kept: Hold[]): Promise<void> {
  const taking = forEach(Number(fields.count), async (index) => {
    const keys = keysOf(fields).map((key) => key.replaceAll('#', String(index)));
    kept.push(await locks.acquire(keys, optionsOf(fields)));
  });
  console.log('kept', await outcome(taking));
}

async function drop(kept: Hold[]): Promise<void> {
  let lost = 0;
  await forEach(kept.length, (index) => (kept[index] as Hold).release().catch(() => lost++));
  console.log(`dropped lost=${lost}`);
}

async function main(): Promise<void> {
  const given = fieldsOf(process.argv.slice(3));
  const { setup, ports = '', user: username, password } = given;
  const [key = ''] = keysOf(given);
  const [port = 0, ...others] = ports.split(',').map(Number);
  const kind = setup === 'single' ? undefined : (setup as Target['kind']);
  const ca = given.tls && readFileSync(given.tls, 'utf8');
  const logins = { username, password, sentinelUsername: given.sentinel_user, sentinelPassword: given.sentinel_password };
  const target = { port, others, kind, ca, timeout: number(given.connect_timeout), ...logins };
  const { client, close } = await connect(process.argv[2] as Library, target);
  const locks = new Locks(client);
  const forWork: string[][] = [];
  const byHand: { key: string; hold: Hold }[] = [];
  const kept: Hold[] = [];
  const input = createInterface(process.stdin);
  let staysOpen = 'linger' in given;

  async function work(signal: AbortSignal, token: number): Promise<void> {
    console.log(`held ${token}`);
    for (;;) {
      if (forWork.length === 0) await once(input, 'line', { signal }).catch(ignore);
      if (signal.aborted) return console.log('stopped');
      const [verb, name = '', ...rest] = forWork.shift() ?? [];
      if (verb === 'done') return;
      if (verb === 'exit') process.exit();
      if (verb === 'crowd') void crowd(locks, fieldsOf([name, ...rest]));
      if (verb === 'lock') console.log('inner', await outcome(nest(locks, [name, ...rest].join(' ').split(' then '))));
      if (verb === 'guard') console.log('guarded', await outcome(locks.guard(key, token, name, ...rest)));
    }
  }

  async function linger(signal: AbortSignal, token: number): Promise<void> {
    console.log(`held ${token}`);
    if (!signal.aborted) await once(signal, 'abort');
    console.log('lingers');
    await once(input, 'line');
  }

  async function go(): Promise<void> {
    const chosen = 'linger' in given ? linger : work;
    console.log('result', await outcome(locks.using(keysOf(given), optionsOf(given), chosen)));
    if (!staysOpen) input.close();
  }

  async function acquire(fields: Fields): Promise<void> {
    const request = locks.acquire(keysOf(fields), optionsOf(fields));
    console.log('acquired', await outcome(request.then((hold) => byHand.push({ key: keysOf(fields)[0] ?? '', hold }))));
  }

  async function release(): Promise<void> {
    const [latest] = byHand.splice(-1);
    if (latest) console.log('released', await outcome(latest.hold.release()));
  }

  async function sendByHand(words: string[]): Promise<void> {
    const latest = byHand.at(-1);
    if (latest) console.log('sent', await outcome(send(locks, latest.key, latest.hold.token, words)));
  }

  input.on('line', (line) => {
    const words = line.split(' ');
    staysOpen ||= line === 'close';
    if (line === 'go') void go();
    else if (words[0] === 'acquire') void acquire(fieldsOf(words.slice(1)));
    else if (line === 'release') void release();
    else if (words[0] === 'send') void sendByHand(words.slice(1));
    else if (words[0] === 'call') void call(locks, fieldsOf(words.slice(1)));
    else if (words[0] === 'keep') void keep(locks, fieldsOf(words.slice(1)), kept);
    else if (line === 'drop') void drop(kept.splice(0));
    else if (line === 'close') void locks.close().then(() => console.log('closed'));
    else if (words[0] === 'crowd' && !words.includes('nested=1')) void crowd(locks, fieldsOf(words.slice(1)));
    else forWork.push(words);
  });
  console.log('ready');
  await once(input, 'close');
  close();
  process.stdin.destroy();
}

void main();
