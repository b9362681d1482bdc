import { Claim } from './claim';
import { driverOf, type RedisClient } from './drivers';
import { NestedError } from './errors';
import { guard, type Write } from './guard';
import { enclosingLeases, type Hold, Lease } from './hold';
import { Link } from './link';
import { DEFAULTS, type Keys, listOf, type Options, type Settings, settingsOf } from './options';
import { ownerFor } from './owner';
import type { LockSignal } from './signal';
import { after, ignore } from './time';
import { Wait } from './wait';

/** How long `using` still waits for work that has lost its lock. */
const STOP_MS = 700;

/** The code that runs while the lock is held. It must stop when the signal aborts. */
export type Work<T> = (signal: LockSignal, token: number) => T | PromiseLike<T>;

/** The locks of one Redis client. Create one per program; its connections close with the client. */
export class Locks {
  private readonly defaults: Settings;
  private readonly link: Link;

  constructor(client: RedisClient, defaults: Options = {}) {
    this.defaults = settingsOf(defaults, DEFAULTS);
    this.link = new Link(driverOf(client));
  }

  /** Waits for the lock, runs the work, and releases the lock. Throws a LostError if the lock was lost meanwhile. */
  using<T>(keys: Keys, work: Work<T>): Promise<T>;
  /** The same with options. A number is the ttl. */
  using<T>(keys: Keys, options: Options | number, work: Work<T>): Promise<T>;
  async using<T>(keys: Keys, ...rest: [Work<T>] | [Options | number, Work<T>]): Promise<T> {
    const [options, work] = rest.length === 1 ? [{}, rest[0]] : rest;
    if (typeof work !== 'function') throw new TypeError('call using(keys, work) or using(keys, options, work)');
    const lease = await this.lease(keys, options);
    let stop = ignore;
    return new Promise<T>((resolve, reject) => {
      // The work may hang on the same frozen server. But an enclosing lock must not be released while it runs.
      if (enclosingLeases().length === 0) lease.onLoss = (loss) => (stop = after(STOP_MS, () => reject(loss)));
      runAndRelease(lease, work).then(resolve, reject);
    }).finally(() => stop());
  }

  /** Waits for the lock. Release it with `await using` or `release()`. A number as the options is the ttl. */
  acquire(keys: Keys, options: Options | number = {}): Promise<Hold> {
    return this.lease(keys, options);
  }

  /** Runs a write command if the token belongs to a holder of the lock, and otherwise throws a LostError. */
  async guard(key: string, token: number, ...write: Write): Promise<unknown> {
    return guard(this.link, listOf(key, this.link.driver.prefix)[0], token, write);
  }

  private async lease(names: Keys, options: Options | number): Promise<Lease> {
    const keys = listOf(names, this.link.driver.prefix);
    const settings = settingsOf(typeof options === 'number' ? { ttl: options } : options, this.defaults);
    const enclosing = enclosingLeases().filter(({ claim }) => claim.link === this.link);
    const parents = [settings, ...enclosing].flatMap(({ signal }) => signal ?? []);
    for (const parent of parents) parent.throwIfAborted();
    const held = keys.find((key) => enclosing.some(({ claim }) => claim.keys.includes(key)));
    if (held !== undefined) throw new NestedError(`lock ${held}: requested inside its own work`);
    const owner = ownerFor(keys, settings.name, enclosing.at(-1)?.claim.owner);
    const claim = new Claim(this.link, keys, owner, settings, parents);
    return new Lease(claim, await new Wait(claim).run());
  }
}

async function runAndRelease<T>(hold: Hold, work: Work<T>): Promise<T> {
  try {
    hold.signal.throwIfAborted();
    return await hold.run(() => work(hold.signal, hold.token));
  } finally {
    await hold.release();
  }
}
