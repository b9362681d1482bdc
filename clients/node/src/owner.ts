// The names under which the server knows requests.

import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';

const RANDOM_DIGITS = 16;
/** Random digits are cheap only in batches. */
const BATCH_BYTES = 1024;

let digits = '';
let host: string | undefined;

/** The host, the process and `name` are for people who read LOCK.INFO. The random part makes the result unique. */
export function uniqueName(name: string): string {
  host ??= `${hostname().slice(0, 100)}:${process.pid}:`;
  digits ||= randomBytes(BATCH_BYTES).toString('hex');
  const random = digits.slice(0, RANDOM_DIGITS);
  digits = digits.slice(RANDOM_DIGITS);
  return `${host}${name.slice(0, 100)}:${random}`;
}

/** The name that a lock and its nested locks share. It is a class for the same reason as `Trip`. */
export class Owner {
  /**
   * The keys for which the server may still know this owner. A second request would share or inherit that state. The
   * first nested request makes the set.
   */
  keys: Set<string> | undefined = undefined;
  /** Whether a write is unconfirmed or halted, and no guard or commit has worked since. */
  isUnsettled = false;
  /** The writes that were sent, and have no outcome yet. */
  writes = 0;

  constructor(readonly name: string) {}
}

/** Reserves the keys with the owner of the enclosing lock if possible, and otherwise returns a new owner. */
export function ownerFor(keys: readonly string[], name: string, enclosing?: { owner: Owner; keys: readonly string[] }): Owner {
  if (enclosing) {
    const reserved = (enclosing.owner.keys ??= new Set(enclosing.keys));
    if (!keys.some((key) => reserved.has(key))) {
      for (const key of keys) reserved.add(key);
      return enclosing.owner;
    }
  }
  return new Owner(uniqueName(name));
}
