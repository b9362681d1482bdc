import { inspect } from 'node:util';

/** One key, or up to 64 keys that are locked in one step. */
export type Keys = string | readonly string[];

/** All times are in milliseconds. */
export interface Options {
  /** The length of the lease. The default is 30,000. */
  ttl?: number | undefined;
  /** The longest wait; 0 does not wait. By default, there is no limit. */
  wait?: number | undefined;
  /** Shares the lock with other shared holders. */
  shared?: boolean | undefined;
  /** Allows this many holders at a time. */
  limit?: number | undefined;
  /** Keeps the key locked for this long after the lease has expired. */
  cooldown?: number | undefined;
  /** Is part of the owner that LOCK.INFO shows. */
  name?: string | undefined;
  /** Keeps the lock for this long after the grant, even if the work ends, fails or crashes earlier. */
  atLeast?: number | undefined;
  /** Cancels the wait, and aborts the signal of the work. */
  signal?: AbortSignal | undefined;
}

export type Settings = Options & { ttl: number; wait: number; cooldown: number; name: string; atLeast: number };

export const DEFAULTS: Settings = { ttl: 30_000, wait: Infinity, cooldown: 0, name: '', atLeast: 0 };

type Rule = [expected: string, accepts: (value: unknown) => boolean];

function whole(least: number): Rule {
  return [`a whole number of at least ${least}`, (value) => Number.isSafeInteger(value) && Number(value) >= least];
}

const RULES: Record<keyof Options, Rule> = {
  ttl: whole(10), // The safety margin would leave next to nothing of a shorter lease.
  wait: ['a number of at least 0', (value) => typeof value === 'number' && value >= 0],
  shared: ['true or false', (value) => typeof value === 'boolean'],
  limit: whole(1),
  cooldown: whole(0),
  name: ['a string', (value) => typeof value === 'string'],
  atLeast: whole(0),
  signal: ['an AbortSignal', (value) => value instanceof AbortSignal],
};

/** Checks the options, and fills in the defaults. */
export function settingsOf(options: Options, defaults: Settings): Settings {
  if (typeof options !== 'object' || options === null) throw new TypeError('the options must be an object');
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  for (const [name, value] of given) {
    if (!Object.hasOwn(RULES, name)) {
      throw new TypeError(`unknown option ${name}: the options are ${Object.keys(RULES).join(', ')}`);
    }
    const [expected, accepts] = RULES[name as keyof Options];
    if (!accepts(value)) throw new TypeError(`${name} must be ${expected}, not ${inspect(value)}`);
  }
  const settings = { ...defaults, ...Object.fromEntries(given) };
  if (settings.shared && settings.limit) throw new TypeError('use either shared or limit');
  return settings;
}

export type KeyList = readonly [string, ...string[]];

export function listOf(keys: Keys, prefix: string): KeyList {
  const list = [...new Set([keys].flat())];
  if (list.length < 1 || list.length > 64 || list.some((key) => typeof key !== 'string')) {
    throw new TypeError('keys must be a string, or an array of 1 to 64 strings');
  }
  return list.map((key) => prefix + key) as [string, ...string[]];
}
