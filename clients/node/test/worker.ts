// The worker of clients/conformance:  node worker.js LIBRARY port=PORT key=KEY [ttl=MS] [wait=MS] [at_least=MS]

import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { Locks } from 'redis-lock-client';
import { connect, ignore, type Library } from './clients';

const args = new URLSearchParams(process.argv.slice(3).join('&'));
const number = (name: string) => (args.has(name) ? Number(args.get(name)) : undefined);
const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const read = async () => String((await lines.next()).value ?? 'done');

function outcome(call: Promise<unknown>): Promise<string> {
  const kind = (error: Error) => /^(lost|taken|quarantine|deadlock|nested)/.exec(error.name.toLowerCase())?.[0];
  return call.then(() => 'ok', (error: Error) => `${kind(error) ?? 'error'} ${error.message}`);
}

async function work(locks: Locks, signal: AbortSignal, token: number): Promise<void> {
  console.log(`held ${token}`);
  const stopped = once(signal, 'abort').then(() => 'stopped');
  for (;;) {
    const line = await Promise.race([stopped, read()]);
    if (line === 'stopped') return console.log(line);
    if (line === 'done') return;
    if (line === 'exit') process.exit();
    console.log('inner', await outcome(locks.using(line.replace('lock ', ''), ignore)));
  }
}

async function main(): Promise<void> {
  const { client, close } = await connect(process.argv[2] as Library, { port: Number(args.get('port')) });
  const locks = new Locks(client);
  const options = { ttl: number('ttl'), wait: number('wait'), atLeast: number('at_least') };
  console.log('ready');
  await read();
  const done = locks.using(String(args.get('key')), options, (...hold) => work(locks, ...hold));
  console.log('result', await outcome(done));
  close();
  process.stdin.destroy();
}

void main();
