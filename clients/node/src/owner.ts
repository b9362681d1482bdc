// The names under which the server knows requests.

import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';

let host: string | undefined;

/** The host, the process and `name` are for people who read LOCK.INFO. The random part makes the result unique. */
export function uniqueName(name: string): string {
  host ??= hostname().slice(0, 100);
  // A UUID is cheap, because Node makes them in batches. Its middle has fixed digits, but both ends are random.
  const uuid = randomUUID();
  const random = uuid.slice(0, 8) + uuid.slice(-8);
  return `${host}:${process.pid}:${name.slice(0, 100)}:${random}`;
}

/** The name that a lock and its nested locks share. */
export interface Owner {
  readonly name: string;
  /** The keys for which the server may still know this owner. A second request would share or inherit that state. */
  readonly keys: Set<string>;
  /** Whether a write is unconfirmed or halted, and no guard or commit has worked since. */
  isUnsettled: boolean;
  /** The writes that were sent, and have no outcome yet. */
  writes: number;
}

/** Reserves the keys with the enclosing owner if possible, and otherwise with a new one. */
export function ownerFor(keys: readonly string[], name: string, enclosing: Owner | undefined): Owner {
  const canShare = enclosing && !keys.some((key) => enclosing.keys.has(key));
  const owner = canShare ? enclosing : { name: uniqueName(name), keys: new Set<string>(), isUnsettled: false, writes: 0 };
  for (const key of keys) owner.keys.add(key);
  return owner;
}
