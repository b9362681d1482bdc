import type { Command, Transport, Driver } from './drivers/driver';
import { DriverLocks } from './locks';
import type { Options } from './options';
import { ignore, now, Timer } from './time';

/** A hold, or a position in the queue if it has no token. */
interface Entry {
  keys: string[];
  owner: string;
  limit: number;
  token: number | null;
  until: number;
}

/** Replies to the commands of the package as a server would. */
class MemoryServer implements Driver {
  readonly prefix = '';
  readonly watchers = new Set<() => void>();
  readonly writes: string[][] = [];
  /** In the order of their first requests. */
  entries: Entry[] = [];
  private lastToken = 0;
  private notify: (owner: string) => void = ignore;
  private readonly expiry = new Timer(() => this.expire());

  isClosed = (): boolean => false;

  duplicate(): Promise<Transport> {
    const subscribe: Transport['subscribe'] = (_, __, onMessage) => Promise.resolve((this.notify = onMessage));
    const send = (command: Command) => Promise.resolve().then(() => this.run(command));
    return Promise.resolve({ send, subscribe, open: () => Promise.resolve(), close: ignore });
  }

  private holderOf(key: string, token: number): Entry | undefined {
    return this.entries.find((entry) => entry.keys.includes(key) && entry.token === token);
  }

  remove(entry: Entry): void {
    this.entries = this.entries.filter((other) => other !== entry);
    for (const rival of this.rivalsOf(entry)) if (!rival.token) this.notify(rival.owner);
  }

  expire(): void {
    for (const entry of this.entries) if (entry.until <= now()) this.remove(entry);
    this.awaitExpiry();
  }

  /** Waiters must hear of a lease that ends while nobody sends a command. */
  private awaitExpiry(): void {
    const first = this.entries.reduce((earliest, { until }) => Math.min(earliest, until), Infinity);
    if (first === Infinity) this.expiry.stop();
    else this.expiry.set(first);
  }

  private run(command: Command): unknown {
    const reply = this.replyTo(command.map(String));
    this.awaitExpiry();
    return reply;
  }

  private rivalsOf({ keys }: Entry): Entry[] {
    return this.entries.filter((other) => other.keys.some((key) => keys.includes(key)));
  }

  private replyTo([name = '', ...args]: string[]): unknown {
    this.expire();
    if (name === 'ping') return 'PONG';
    if (name === 'LOCK.GUARD') {
      if (!this.holderOf(String(args[0]), Number(args[1]))) throw new Error('STALE the token is not live');
      this.writes.push(args.slice(2));
      return 'OK';
    }
    const keys = args.splice(0, name.startsWith('LOCK.M') ? Number(args.shift()) : 1);
    const [owner = '', ttl, ...options] = args;
    const until = now() + Number(ttl);
    const entry = this.entries.find((other) => other.owner === owner && other.keys[0] === keys[0]);
    if (name.endsWith('ACQUIRE')) {
      const limit = options[0] === 'SHARED' ? Infinity : options[0] === 'LIMIT' ? Number(options[1]) : 1;
      const request = entry ?? { keys, owner, limit, token: null, until: Infinity };
      if (!this.acquire(request, until) && !entry && !options.includes('QUEUE')) this.remove(request);
      return request.token;
    }
    if (entry && name.endsWith('RELEASE')) this.remove(entry);
    else if (entry) entry.until = options[0] === 'EXACT' ? until : Math.max(until, entry.until);
    return entry?.token ? 1 : 0;
  }

  private acquire(entry: Entry, until: number): number | null {
    if (!this.entries.includes(entry)) this.entries.push(entry);
    const rivals = this.rivalsOf(entry);
    const ahead = rivals.slice(0, rivals.indexOf(entry));
    const hasRoom = (key: string) => {
      const users = [...ahead.filter(({ keys }) => keys.includes(key)), entry];
      return users.every(({ limit }) => limit >= users.length);
    };
    if (entry.keys.every(hasRoom)) entry.token ??= ++this.lastToken;
    if (entry.token) entry.until = until;
    return entry.token;
  }
}

/** Locks for tests, without a server. They find no deadlocks, and have no cooldown. */
export class MemoryLocks extends DriverLocks {
  private readonly server: MemoryServer;

  constructor(defaults: Options = {}) {
    const server = new MemoryServer();
    super(server, { handleSignals: false, ...defaults });
    this.server = server;
  }

  /** The guarded commands that were allowed. They do not run, and their reply is `OK`. */
  get writes(): string[][] {
    return this.server.writes;
  }

  /** Takes the lock from all its holders, as DEL does. Returns whether it was held. */
  lose(key: string): boolean {
    this.server.expire();
    const holds = this.server.entries.filter(({ keys, token }) => token && keys.includes(key));
    for (const listener of [...this.router.listeners.all]) {
      const isHolder = listener.keys.includes(key) && holds.some(({ owner }) => owner === listener.owner.name);
      if (isHolder) listener.interrupt('lose() was called');
    }
    for (const hold of holds) this.server.remove(hold);
    return holds.length > 0;
  }
}
