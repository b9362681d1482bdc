// The limits of clients/DESIGN.md where they need several requests or slow openings, which clients/rules lacks.

import { advance, blockThisTurn, jump } from './fake-clock';

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Options } from '../dist';
import { MAX_SILENCE_MS } from '../dist/connection';
import type { Command, Driver, Transport } from '../dist/drivers/driver';
import { DriverLocks } from '../dist/locks';
import { afterWriting, ignore, now, sleep } from '../dist/time';

process.removeAllListeners('warning');

const pass = (ms: number) => advance(ms, () => false);

/** A server that grants all keys but those that begin with `taken`. Each connection replies in order. */
class Network implements Driver {
  readonly prefix = '';
  readonly watchers = new Set<() => void>();
  readonly locks = new DriverLocks(this, { handleSignals: false });
  readonly breakers = new Set<(error: Error) => void>();
  readonly connections: { commands: number; isForgotten: boolean }[] = [];
  sent: string[] = [];
  open = () => sleep(1);
  beforeReply = () => Promise.resolve();
  /** As with node-redis, commands leave at the end of the turn. */
  writesLate = false;
  isClosed = () => false;

  duplicate(): Promise<Transport> {
    let latest: Promise<unknown> = Promise.resolve();
    const connection = { commands: 0, isForgotten: false };
    this.connections.push(connection);
    const send = (command: Command) => {
      if (connection.isForgotten) return new Promise(ignore);
      connection.commands++;
      this.sent.push(command.join(' '));
      const written = this.writesLate ? new Promise<void>(afterWriting) : undefined;
      const turn = latest.catch(ignore).then(() => written);
      latest = turn.then(this.beforeReply).then(() => (String(command[1]).startsWith('taken') ? null : 1));
      return latest;
    };
    const open: Transport['open'] = (onBreak) => {
      this.breakers.add(onBreak);
      return this.open();
    };
    return Promise.resolve({ open, send, subscribe: () => Promise.resolve(), close: ignore });
  }

  count(pattern: RegExp): number {
    return this.sent.filter((command) => pattern.test(command)).length;
  }

  /** Takes a lock, and then breaks all connections. */
  async useAndBreak(): Promise<void> {
    assert.equal(await this.outcome(10_000), 'ok');
    for (const onBreak of this.breakers) onBreak(new Error('read ECONNRESET'));
    this.sent = [];
  }

  /** Takes a lock, and rests. A proxy then forgets all connections but the first `kept`. */
  async restAndForget(kept = 0): Promise<void> {
    assert.equal(await this.outcome(20_000), 'ok');
    for (const connection of this.connections.slice(kept)) connection.isForgotten = true;
  }

  /** Returns a list that gets the outcomes of the callers. */
  start(callers: number, key: string, options: Options = {}): string[] {
    const outcomes: string[] = [];
    for (let caller = 0; caller < callers; caller++) {
      const call = this.locks.using(key, options, () => 'ok').catch((error: Error) => error.name);
      void call.then((outcome) => outcomes.push(outcome));
    }
    return outcomes;
  }

  /** The outcome that a request for a free lock has after this time. */
  async outcome(ms: number, wait = 0): Promise<string | undefined> {
    const outcomes = this.start(1, 'free', { wait });
    await pass(ms);
    return outcomes[0];
  }
}

function scene(name: string, play: (network: Network) => Promise<void>): void {
  void test(name, async () => {
    const network = new Network();
    await play(network).finally(() => Promise.all([network.locks.close(), pass(1000)]));
  });
}

for (const wait of [0, 200]) {
  scene(`only the first opening gets the connect timeout (wait ${wait})`, async (network) => {
    network.open = () => new Promise(ignore);
    assert.equal(await network.outcome(9000, wait), undefined);
    assert.equal(await network.outcome(3600, wait), 'LockError');
  });

  scene(`a wait gets the time that openings have taken (wait ${wait})`, async (network) => {
    network.open = () => sleep(5000);
    await network.useAndBreak();
    assert.equal(await network.outcome(6000, wait), 'ok');
  });

  scene(`a request that has missed its opening sends nothing (wait ${wait})`, async (network) => {
    await network.useAndBreak();
    network.open = () => sleep(5000);
    assert.equal(await network.outcome(3600, wait), 'LockError');
    await pass(10_000);
    assert.equal(network.count(/LOCK/), 0);
  });

  scene(`the opening after a rest gets the connect timeout, once for all callers (wait ${wait})`, async (network) => {
    await network.outcome(70_000);
    network.open = () => sleep(5000);
    assert.equal(await network.outcome(5500, wait), 'ok');
    await pass(70_000);
    network.open = () => new Promise(ignore);
    const first = network.start(1, 'free', { wait });
    assert.deepEqual([await network.outcome(9000, wait), first], [undefined, []]);
    assert.deepEqual([await network.outcome(3600, wait), first], ['LockError', ['LockError']]);
    assert.equal(await network.outcome(3600, wait), 'LockError');
  });

  scene(`a backlog neither fails nor repeats a request (wait ${wait})`, async (network) => {
    await network.outcome(100);
    network.beforeReply = () => sleep(500);
    const outcomes = network.start(20, 'taken', { wait });
    await pass(30_000);
    assert.deepEqual(outcomes, Array(20).fill('TakenError'));
    // A longer wait also has a last request.
    assert.equal(network.count(/ACQUIRE taken/), wait ? 40 : 20);
  });

  scene(`a backlog of errors prolongs no wait (wait ${wait})`, async (network) => {
    await network.outcome(100);
    network.beforeReply = () => sleep(300).then(() => Promise.reject(new Error('BUSY a script is running')));
    const outcomes = network.start(40, 'taken', { wait });
    await pass(4000);
    assert.equal(outcomes.length, 40);
  });

  scene(`replies between the errors of missing replicas prolong no wait (wait ${wait})`, async (network) => {
    await network.outcome(100);
    let replies = 0;
    const refuse = () => sleep(1000).then(() => Promise.reject(new Error('NOREPLICAS no replica has confirmed')));
    network.beforeReply = () => (replies++ % 2 === 0 ? refuse() : Promise.resolve());
    const outcomes = network.start(40, 'taken', { wait });
    await pass(4000);
    assert.equal(outcomes.length, 40);
  });

  scene(`a burst outlasts the opening of further connections (wait ${wait})`, async (network) => {
    await network.outcome(100);
    network.open = () => sleep(5000);
    network.beforeReply = () => sleep(100);
    const calls = Array.from({ length: 30 }, (_, index) => network.start(1, `free${index}`, { wait }));
    await pass(10_000);
    assert.deepEqual(calls.flat(), Array(30).fill('ok'));
  });

  for (const restMs of [100, 20_000]) {
    scene(`code that blocks before the write is no silence (wait ${wait}, rest ${restMs})`, async (network) => {
      await network.outcome(restMs);
      network.writesLate = true;
      network.beforeReply = () => sleep(600);
      const outcomes = network.start(1, 'free', { wait });
      await blockThisTurn(5000);
      await pass(3000);
      assert.deepEqual([outcomes, network.count(/ACQUIRE/)], [['ok'], 2]);
    });
  }

  scene(`a blocked event loop fails no request (wait ${wait})`, async (network) => {
    await network.useAndBreak();
    network.open = () => sleep(20).then(() => sleep(20));
    const outcomes = network.start(1, 'free', { wait });
    await pass(1);
    jump(5000);
    await pass(1000);
    assert.deepEqual(outcomes, ['ok']);
  });
}

scene('a request does not overtake one for its key that awaits an opening', async (network) => {
  await network.outcome(100);
  network.open = () => sleep(500);
  for (let index = 0; index < 8; index++) network.start(1, `free${index}`);
  network.start(1, 'taken', { name: 'earlier', wait: 2000 });
  await pass(100);
  network.start(1, 'taken', { name: 'later', wait: 2000 });
  await pass(1000);
  assert.match(String(network.sent.find((command) => command.includes('taken'))), /earlier/);
});

scene('an overdue caller awaits no further turn of a busy event loop', async (network) => {
  await network.outcome(100);
  network.beforeReply = () => new Promise(ignore);
  const outcomes = network.start(1, 'free', { wait: 0 });
  await pass(1);
  jump(3600);
  await pass(0);
  assert.deepEqual(outcomes, ['LockError']);
});

scene('a waiter whose limit passes in a blocked event loop gets taken', async (network) => {
  await network.outcome(100);
  network.beforeReply = () => sleep(600);
  const outcomes = network.start(1, 'taken', { wait: 1000 });
  await pass(700);
  jump(5000);
  await pass(3000);
  assert.deepEqual(outcomes, ['TakenError']);
});

scene('a reply is read if code blocks directly after the timer of its connection', async (network) => {
  await network.outcome(MAX_SILENCE_MS - 100);
  network.beforeReply = () => sleep(200);
  void sleep(100).then(() => jump(5000));
  assert.equal(await network.outcome(6000), 'ok');
});

scene('a blocked event loop does not put a burst on one connection', async (network) => {
  await network.outcome(100);
  network.open = () => sleep(20).then(() => sleep(20));
  network.beforeReply = () => sleep(100);
  const calls = Array.from({ length: 160 }, (_, index) => network.start(1, `free${index}`, { wait: 0 }));
  await pass(1);
  jump(5000);
  await pass(5000);
  assert.deepEqual(calls.flat(), Array(160).fill('ok'));
});

for (const blockedAfterMs of [1, 1300]) {
  scene(`an opening that ends in a blocked event loop leaves time for the reply (${blockedAfterMs})`, async (network) => {
    await network.outcome(100);
    network.open = () => sleep(1600);
    network.beforeReply = () => sleep(600);
    const calls = Array.from({ length: 12 }, (_, index) => network.start(1, `free${index}`, { wait: 200 }));
    await pass(blockedAfterMs);
    jump(5000);
    await pass(10_000);
    assert.deepEqual(calls.flat(), Array(12).fill('ok'));
  });
}

scene('a refused connection causes no release', async (network) => {
  await network.useAndBreak();
  network.open = () => Promise.reject(new Error('connect ECONNREFUSED'));
  assert.equal(await network.outcome(1000), 'LockError');
  network.open = () => sleep(1);
  await pass(5000);
  assert.equal(network.count(/LOCK/), 0);
});

scene('errors slow waiters and holders down, but a hold tries until its deadline', async (network) => {
  const deadline = now() + 29_700;
  const [hold] = await Promise.all([network.locks.acquire('free'), pass(100)]);
  network.beforeReply = () => Promise.reject(new Error('NOREPLICAS too few replicas'));
  network.start(1, 'taken');
  await pass(deadline - 100 - now());
  for (const verb of [/ACQUIRE/, /EXTEND/]) assert.ok(network.count(verb) < 60, `${network.count(verb)} times ${verb}`);
  network.beforeReply = () => Promise.resolve();
  await pass(1000);
  assert.equal(hold.signal.aborted, false);
});

scene('a release passes a crowd of one key', async (network) => {
  const [hold] = await Promise.all([network.locks.acquire('free'), pass(100)]);
  network.beforeReply = () => sleep(10);
  network.start(300, 'taken', { shared: true });
  const start = now();
  const [end] = await Promise.all([hold.release().then(now), pass(1000)]);
  assert.ok(end - start < 100);
});

scene('nothing is sent soon after the last lock', async (network) => {
  await network.outcome(12_000);
  network.sent = [];
  await pass(30_000);
  assert.deepEqual(network.sent, []);
  assert.equal(await network.outcome(100), 'ok');
});

scene('a crowd of short waits gets its replies if each connection opens slowly', async (network) => {
  network.open = () => sleep(4000);
  network.beforeReply = () => sleep(1);
  assert.equal(await network.outcome(5000), 'ok');
  const outcomes = Array.from({ length: 60 }, (_, index) => network.start(1, `taken${index}`, { wait: 1000 }));
  await pass(9000);
  assert.deepEqual(outcomes.flat(), Array(60).fill('TakenError'));
});

scene('after a rest, a short wait has time for a check and an opening', async (network) => {
  await network.restAndForget();
  network.open = () => sleep(1200);
  assert.equal(await network.outcome(3000, 200), 'ok');
});

for (const kept of [0, 1]) {
  scene(`after a rest, a check costs no short lease (${kept} connections work)`, async (network) => {
    await network.restAndForget(kept);
    await Promise.all([network.locks.using('free', { ttl: 900, cooldown: 900, wait: 0 }, () => sleep(3000)), pass(5000)]);
  });
}

scene('refused openings do not put all extensions on one connection', async (network) => {
  const holds = Array.from({ length: 1500 }, (_, index) => network.locks.acquire(`free${index}`));
  await Promise.all([...holds, pass(9900)]);
  for (const connection of network.connections) connection.commands = 0;
  const replies = sleep(1000);
  network.beforeReply = () => replies;
  network.open = () => Promise.reject(new Error('connect ECONNREFUSED'));
  await pass(200);
  network.open = () => sleep(1);
  await pass(700);
  assert.ok(Math.max(...network.connections.map(({ commands }) => commands)) < 750);
});

scene('64 callers of a key ask, and so do shared and nested ones', async (network) => {
  const owners = () => new Set(network.sent.flatMap((command) => /taken \S+/.exec(command) ?? [])).size;
  const crowd = network.start(100, 'taken');
  const controller = new AbortController();
  const cancelled = network.start(1, 'taken', { signal: controller.signal });
  const limited = network.start(1, 'taken', { wait: 500 });
  await pass(100);
  controller.abort();
  await pass(100);
  assert.deepEqual([owners(), cancelled], [64, ['AbortError']]);
  await pass(400);
  assert.deepEqual([owners(), limited], [65, ['TakenError']]);
  network.start(1, 'taken', { shared: true });
  network.locks.using('free', () => network.locks.acquire('taken')).catch(ignore);
  await pass(100);
  await Promise.all([network.locks.close(), pass(1000)]);
  assert.deepEqual([owners(), crowd.length], [67, 100]);
});
