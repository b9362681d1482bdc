// Locks for unit tests. Only the server is replaced, so a test runs the package's own waits and leases.

import type { Command, Driver, Transport } from './drivers/driver';
import { isRefusal, textOf } from './errors';
import { DriverLocks } from './locks';
import type { Options } from './options';
import { ignore, NEVER, now, Timer } from './time';

/** The defaults of all locks, and the replies of `guard`. */
export interface MemoryOptions extends Options {
  /** Returns the reply to a guarded command, from its words as text. `undefined` counts as nil. By default, all replies are `OK`. */
  guardReply?: ((words: string[]) => unknown) | undefined;
}

/** A hold, or a position in the queue if it has no token. */
interface Entry {
  keys: string[];
  owner: string;
  /** The most holders that this entry accepts, with itself. */
  limit: number;
  token: number | null;
  /** The end of the lease. A position does not expire. */
  until: number;
}

/** The package puts the mode before the other options. */
function limitOf([mode, count]: string[]): number {
  if (mode === 'SHARED') return Infinity;
  return mode === 'LIMIT' ? Number(count) : 1;
}

/** Replies to the commands of the package as a server would. */
class MemoryServer implements Driver {
  readonly prefix = '';
  readonly isInMemory = true;
  readonly watchers = new Set<() => void>();
  readonly writes: string[][] = [];
  /** In the order of their first requests. */
  entries: Entry[] = [];
  private lastToken = 0;
  private notify: (owner: string) => void = ignore;
  private readonly expiry = new Timer(() => this.expire());

  constructor(private readonly guardReply: (words: string[]) => unknown) {}

  isClosed = (): boolean => false;

  duplicate(): Promise<Transport> {
    const subscribe: Transport['subscribe'] = (_channel, _isShard, onMessage) => {
      this.notify = onMessage;
      return Promise.resolve();
    };
    // As with a real server, nothing happens before `send` has returned, and an error is a rejection.
    const send = (command: Command) => Promise.resolve().then(() => this.run(command));
    return Promise.resolve({ send, subscribe, open: () => Promise.resolve(), close: ignore });
  }

  private holdOf(key: string, tokenOrOwner: number | string): Entry | undefined {
    const holds = this.entries.filter(({ keys, token }) => token && keys.includes(key));
    return holds.find(({ token, owner }) => token === tokenOrOwner || owner === tokenOrOwner);
  }

  remove(entry: Entry): void {
    this.entries = this.entries.filter((other) => other !== entry);
    // There is no hand-over: the waiters ask again, and their order decides.
    for (const rival of this.withRoomOn(entry.keys)) {
      if (!rival.token) this.notify(rival.owner);
    }
  }

  expire(): void {
    const time = now();
    for (const entry of this.entries.filter(({ until }) => until <= time)) this.remove(entry);
    this.awaitExpiry();
  }

  /** Waiters must hear of a lease that ends while nobody sends a command. */
  private awaitExpiry(): void {
    const first = this.entries.reduce((earliest, { until }) => Math.min(earliest, until), NEVER);
    if (first === NEVER) this.expiry.stop();
    else this.expiry.set(first);
  }

  private run(command: Command): unknown {
    const reply = this.replyTo(command.map(String));
    this.awaitExpiry();
    return reply;
  }

  /** The entries for which these keys have room. Earlier waiters count as holders do, so that nobody overtakes them. */
  private withRoomOn(keys: string[]): Entry[] {
    const hasRoom = new Map<Entry, boolean>();
    for (const key of keys) {
      let limit = Infinity;
      this.entries.filter((entry) => entry.keys.includes(key)).forEach((entry, ahead) => {
        limit = Math.min(limit, entry.limit);
        hasRoom.set(entry, ahead < limit && hasRoom.get(entry) !== false);
      });
    }
    return [...hasRoom.keys()].filter((entry) => hasRoom.get(entry));
  }

  private replyTo([name = '', ...args]: string[]): unknown {
    this.expire();
    if (name === 'ping') return 'PONG';
    if (name === 'LOCK.GUARD' || name === 'LOCK.COMMIT') {
      const [key = '', token, ...words] = args;
      const hold = this.holdOf(key, token === 'OWNER' ? String(words.shift()) : Number(token));
      if (!hold) throw new Error('STALE the token is not live');
      return name === 'LOCK.GUARD' ? this.guard(words) : this.commit(hold, words);
    }
    // LOCK.MACQUIRE and its like begin with the number of keys.
    const keyCount = name.startsWith('LOCK.M') ? Number(args.shift()) : 1;
    const keys = args.slice(0, keyCount);
    const [owner = '', ttl, ...options] = args.slice(keyCount);
    const until = now() + Number(ttl);
    const known = this.entries.find((entry) => entry.owner === owner && entry.keys[0] === keys[0]);
    if (name.endsWith('ACQUIRE')) {
      const entry = known ?? { keys, owner, limit: limitOf(options), token: null, until: NEVER };
      if (!known) this.entries.push(entry);
      this.grantIfRoom(entry, until);
      const keepsPosition = known !== undefined || options.includes('QUEUE');
      if (!entry.token && !keepsPosition) this.remove(entry);
      return entry.token;
    }
    if (!known) return 0;
    if (name.endsWith('RELEASE')) this.remove(known);
    else if (options[0] === 'EXACT') known.until = until;
    else known.until = Math.max(until, known.until);
    return known.token ? 1 : 0;
  }

  /** Treats the commands of a commit as guarded ones. */
  private async commit(hold: Entry, words: string[]): Promise<unknown[]> {
    const releases = words[0] === 'RELEASE';
    if (releases) words.shift();
    const replies: unknown[] = [];
    let start = words[0] === 'REPLICAS' ? 2 : 0;
    while (start < words.length) {
      const end = start + 1 + Number(words[start]);
      try {
        replies.push(await this.guard(words.slice(start + 1, end)));
      } catch (cause) {
        if (!isRefusal(cause)) throw cause;
        if (releases) this.remove(hold);
        const text = `HALTED at command ${replies.length + 1}, so only the commands before it have run: ${textOf(cause)}`;
        throw new Error(text, { cause });
      }
      start = end;
    }
    if (releases) this.remove(hold);
    return replies;
  }

  private guard(write: string[]): unknown {
    this.writes.push(write);
    // The copy keeps `writes` as it is, whatever the function does with the words.
    return this.guardReply([...write]) ?? null;
  }

  private grantIfRoom(entry: Entry, until: number): void {
    if (!entry.token && this.withRoomOn(entry.keys).includes(entry)) {
      this.lastToken++;
      entry.token = this.lastToken;
    }
    if (entry.token) entry.until = until;
  }
}

/** Locks for tests, without a server. They find no deadlocks, and have no cooldown. */
export class MemoryLocks extends DriverLocks {
  private readonly server: MemoryServer;

  constructor(options: MemoryOptions = {}) {
    const { guardReply = () => 'OK', ...defaults } = options ?? {}; // JavaScript can pass null.
    if (typeof guardReply !== 'function') throw new TypeError('guardReply must be a function');
    const server = new MemoryServer(guardReply);
    super(server, { handleSignals: false, ...defaults });
    this.server = server;
  }

  /** The guarded commands that were allowed, also the reads and those of commits. They do not run. */
  get writes(): string[][] {
    return this.server.writes;
  }

  /** Takes the lock from all its holders, as DEL does. Returns whether it was held. */
  lose(key: string): boolean {
    this.server.expire();
    const holds = this.server.entries.filter(({ keys, token }) => token && keys.includes(key));
    for (const listener of this.router.listeners.values()) {
      const isHolder = listener.keys.includes(key) && holds.some(({ owner }) => owner === listener.owner.name);
      if (isHolder) listener.interrupt('lose() was called');
    }
    for (const hold of holds) this.server.remove(hold);
    return holds.length > 0;
  }
}
