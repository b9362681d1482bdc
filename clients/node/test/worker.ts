// The worker of clients/conformance:  node worker.js LIBRARY NAME=VALUE...

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { type Hold, Locks, type Options } from 'redis-lock-client';
import { connect, ignore, type Library, type Target } from './clients';

type Fields = Partial<Record<string, string>>;

const fieldsOf = (words: string[]) => Object.fromEntries(words.map((word) => word.split(/=(.*)/))) as Fields;
const number = (text?: string) => (text === undefined ? undefined : Number(text));
const kindOf = (error: Error) => /^(lost|taken|quarantine|deadlock|nested)/.exec(error.name.toLowerCase())?.[0];
const keysOf = ({ key = '' }: Fields) => key.split(',');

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

async function crowd(locks: Locks, { callers, turns = '1', key = '', log, cancel }: Fields): Promise<void> {
  const counts = { ok: 0, taken: 0, lost: 0, cancelled: 0, error: 0 };
  async function turn(name: string): Promise<void> {
    const signal = cancel ? AbortSignal.timeout(Math.round(Math.random() * Number(cancel))) : undefined;
    try {
      await locks.using(name, { signal }, (_, token) => log && locks.guard(name, token, 'RPUSH', log, token));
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

async function main(): Promise<void> {
  const given = fieldsOf(process.argv.slice(3));
  const { setup, ports = '' } = given;
  const [key = ''] = keysOf(given);
  const [port = 0, ...others] = ports.split(',').map(Number);
  const kind = setup === 'single' ? undefined : (setup as Target['kind']);
  const ca = given.tls && readFileSync(given.tls, 'utf8');
  const target = { port, others, kind, ca, timeout: number(given.connect_timeout) };
  const { client, close } = await connect(process.argv[2] as Library, target);
  const locks = new Locks(client);
  const forWork: string[][] = [];
  const byHand: Hold[] = [];
  const input = createInterface(process.stdin);
  let staysOpen = false;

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

  async function go(): Promise<void> {
    console.log('result', await outcome(locks.using(keysOf(given), optionsOf(given), work)));
    if (!staysOpen) input.close();
  }

  async function acquire(fields: Fields): Promise<void> {
    const request = locks.acquire(keysOf(fields), optionsOf(fields));
    console.log('acquired', await outcome(request.then((hold) => byHand.push(hold))));
  }

  async function release(): Promise<void> {
    console.log('released', await outcome((byHand.pop() as Hold).release()));
  }

  input.on('line', (line) => {
    const words = line.split(' ');
    staysOpen ||= line === 'close';
    if (line === 'go') void go();
    else if (words[0] === 'acquire') void acquire(fieldsOf(words.slice(1)));
    else if (line === 'release') void release();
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
