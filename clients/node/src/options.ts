// The options and keys of a request. They are checked at run time, because callers in JavaScript have no compiler.

import { parse } from 'node:path';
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
  /** Is part of the owner that LOCK.INFO shows. The default is the name of the program's file. */
  name?: string | undefined;
  /** Keeps the lock for this long after the grant, even if the work ends, fails or crashes earlier. */
  atLeast?: number | undefined;
  /** The lock counts as lost after this time from the grant, and no lease reaches beyond it. */
  atMost?: number | undefined;
  /** Cancels the wait, and aborts the signal of the work. */
  signal?: AbortSignal | undefined;
  /** With false, the package does not listen for SIGTERM and SIGINT to free this lock. */
  handleSignals?: boolean | undefined;
}

/** What redlock 5 takes after the duration, and this package's options. */
export interface RedlockSettings extends Options {
  /** The wait is this many times `retryDelay`, whose default is 200. With -1, it has no limit. */
  retryCount?: number | undefined;
  retryDelay?: number | undefined;
  retryJitter?: number | undefined;
  driftFactor?: number | undefined;
  automaticExtensionThreshold?: number | undefined;
}

/** Checked options, with their defaults. */
export interface Settings extends Options {
  ttl: number;
  wait: number;
  cooldown: number;
  name: string;
  atLeast: number;
  atMost: number;
}

const DEFAULT_TTL_MS = 30_000;
/** The safety margin would leave next to nothing of a shorter lease. */
const MIN_TTL_MS = 10;
/** The server's limit for one request. */
const MAX_KEYS = 64;

export const DEFAULTS: Settings = {
  ttl: DEFAULT_TTL_MS,
  wait: Infinity,
  cooldown: 0,
  name: parse(process.argv[1] ?? 'node').name,
  atLeast: 0,
  atMost: Infinity,
};

type Rule = [expected: string, accepts: (value: unknown) => boolean];

function isWhole(value: unknown, least: number): boolean {
  return Number.isSafeInteger(value) && Number(value) >= least;
}

function whole(least: number): Rule {
  return [`a whole number of at least ${least}`, (value) => isWhole(value, least)];
}

const FLAG: Rule = ['true or false', (value) => typeof value === 'boolean'];

const RULES: Record<keyof Options, Rule> = {
  ttl: whole(MIN_TTL_MS),
  wait: ['a number of at least 0', (value) => typeof value === 'number' && value >= 0],
  shared: FLAG,
  limit: whole(1),
  cooldown: whole(0),
  name: ['a string', (value) => typeof value === 'string'],
  atLeast: whole(0),
  atMost: [
    `a whole number of at least ${MIN_TTL_MS}, or Infinity`,
    (value) => value === Infinity || isWhole(value, MIN_TTL_MS),
  ],
  signal: ['an AbortSignal', (value) => value instanceof AbortSignal],
  handleSignals: FLAG,
};

/** Checks the options, and fills in the defaults. */
export function settingsOf(options: Options, defaults: Settings): Settings {
  if (typeof options !== 'object' || options === null) throw new TypeError('the options must be an object');
  const settings = { ...defaults };
  for (const name of Object.keys(options)) {
    const value: unknown = options[name as keyof Options];
    if (value === undefined) continue;
    if (!Object.hasOwn(RULES, name)) {
      throw new TypeError(`unknown option ${name}: the options are ${Object.keys(RULES).join(', ')}`);
    }
    const [expected, accepts] = RULES[name as keyof Options];
    if (!accepts(value)) throw new TypeError(`${name} must be ${expected}, not ${inspect(value)}`);
    (settings as Record<string, unknown>)[name] = value;
  }
  if (settings.shared && settings.limit) throw new TypeError('use either shared or limit');
  if (settings.atLeast > settings.atMost) throw new TypeError('atLeast must not be longer than atMost');
  return settings;
}

/** The package needs no jitter and no threshold, and its margin for drift is fixed. */
const REDLOCK_RULES = new Map<string, (value: number) => boolean>([
  ['retryCount', (count) => count >= -1],
  ['retryDelay', (delay) => delay >= 0],
  ['retryJitter', () => true],
  ['automaticExtensionThreshold', () => true],
  ['driftFactor', (factor) => factor <= 0.01],
]);

/** Adds the settings after the duration. As in redlock, none is refused. */
export function withRedlock(base: Settings, given: RedlockSettings, warn: (text: string) => void): Settings {
  const { retryCount, retryDelay = 200 } = given;
  const count = Number(retryCount);
  const wait = count === -1 ? Infinity : count * (retryDelay >= 0 ? retryDelay : 200);
  let settings = wait >= 0 ? { ...base, wait } : base;
  const ignored: string[] = [];
  for (const [name, value] of Object.entries(given) as [string, unknown][]) {
    try {
      if (!REDLOCK_RULES.get(name)?.(Number(value))) settings = settingsOf({ [name]: value }, settings);
    } catch {
      ignored.push(name);
    }
  }
  if (ignored.length > 0) warn(`unknown settings and unsupported values are ignored: ${ignored.join(', ')}`);
  return { ...settings, ttl: base.ttl };
}

export type KeyList = readonly [string, ...string[]];

/** Checks the keys, drops repeated ones, and adds the client's prefix. */
export function listOf(keys: Keys, prefix: string): KeyList {
  const given: readonly unknown[] = Array.isArray(keys) ? keys : [keys];
  const list = (given.length > 1 ? [...new Set(given)] : given) as string[];
  const hasValidLength = list.length >= 1 && list.length <= MAX_KEYS;
  if (!hasValidLength || list.some((key) => typeof key !== 'string')) {
    throw new TypeError(`keys must be a string, or an array of 1 to ${MAX_KEYS} strings`);
  }
  return list.map((key) => prefix + key) as [string, ...string[]];
}
