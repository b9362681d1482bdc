import slotOf from 'cluster-key-slot';
import { Audience } from './audience';
import { type Address, anyOf, type Cluster, type Driver } from './drivers/driver';
import { isRefusal, isTemporaryRefusal, LockError, textOf } from './errors';
import { RELEASE_MS } from './farewell';
import { SILENCE_MS } from './line';
import { Master } from './master';
import { ignore, now, within } from './time';

const MAX_REDIRECTIONS = 5;
/** The same warning is not repeated for this long. */
const QUIET_MS = 10_000;
const CLOSED = 'this Locks is closed';
const CLIENT_CLOSED = 'the Redis client is closed';

/** Leads the commands of one `Locks` to the master that has their keys. */
export class Link {
  readonly audience = new Audience();
  closing?: Promise<void>;
  /** Whether `close` has finished. */
  hasEnded = false;
  /** Is called when the last wait or hold has ended. */
  onEmpty = ignore;
  private readonly masters = new Map<string, Master>();
  /** The slots of a cluster that were not where the user's client expects them. */
  private readonly moved = new Map<number, string>();
  private reached = false;
  private warned = { text: '', at: 0 };

  constructor(readonly driver: Driver) {}

  slotOf(key: string): number | undefined {
    return this.driver.cluster && slotOf(Buffer.from(key));
  }

  isClosed(): boolean {
    return this.hasEnded || this.driver.isClosed();
  }

  /** Whether a repeated request may succeed. If the server has never answered, the address is probably wrong. */
  isTemporary(error: unknown): boolean {
    return isRefusal(error) ? isTemporaryRefusal(error) : this.reached && !this.isClosed();
  }

  endpoints(): Address[] {
    return [...this.masters.values()].flatMap((master) => master.endpoint ?? []);
  }

  /** Sends a command, and follows the redirections of a cluster. */
  async call(slot: number | undefined, send: (master: Master, asking: boolean) => Promise<unknown>): Promise<unknown> {
    const { cluster } = this.driver;
    if (cluster && !this.ownerOf(slot) && !this.isClosed()) await within(SILENCE_MS, cluster.discover());
    let address = cluster ? this.firstAddress(cluster, slot) : '';
    for (let redirections = 0, asking = false; ; redirections++) {
      if (this.isClosed()) throw new Error(this.hasEnded ? CLOSED : CLIENT_CLOSED);
      try {
        const reply = await send(this.masterAt(address), asking);
        this.reached = true;
        if (slot !== undefined && !asking && address !== this.ownerOf(slot)) this.moved.set(slot, address);
        return reply;
      } catch (error) {
        this.reached ||= isRefusal(error);
        const [, kind, host, port] = /^(MOVED|ASK) \d+ (\S*):(\d+)$/.exec(textOf(error)) ?? [];
        if (!cluster || !kind || redirections === MAX_REDIRECTIONS) throw error;
        address = host ? cluster.translate(`${host}:${port}`) : address.replace(/\d+$/, String(port));
        asking = kind === 'ASK';
      }
    }
  }

  /** Reports a failed extension. An outage hits all holds, so repetitions are left out. */
  warn(label: string, error: unknown): void {
    const text = textOf(error);
    if (text === this.warned.text && now() < this.warned.at + QUIET_MS) return;
    this.warned = { text, at: now() };
    process.emitWarning(`${label}: LOCK.EXTEND failed, and is repeated: ${text}`, 'RedisLockWarning');
  }

  throwIfClosing(): void {
    if (this.closing) throw new LockError(CLOSED);
  }

  close(): Promise<void> {
    return (this.closing ??= Promise.resolve().then(() => this.end()));
  }

  onUnused(master: Master): void {
    if (this.isClosed()) return this.onChange();
    master.close();
    this.masters.delete(master.address);
    if (this.masters.size === 0) this.driver.watchers.delete(this.onChange);
  }

  private async end(): Promise<void> {
    const { all } = this.audience;
    for (const claim of [...all]) claim.interrupt(CLOSED);
    if (all.size > 0) await within(RELEASE_MS, new Promise<void>((resolve) => (this.onEmpty = resolve))).catch(ignore);
    this.hasEnded = true;
    for (const claim of all) claim.forget();
    for (const master of this.masters.values()) master.close();
    this.driver.watchers.delete(this.onChange);
  }

  private readonly onChange = (): void => {
    const isClosed = this.isClosed();
    for (const master of this.masters.values()) master[isClosed ? 'close' : 'reconnect']();
    if (isClosed) for (const claim of [...this.audience.all]) claim.interrupt(CLIENT_CLOSED);
  };

  private ownerOf(slot: number | undefined): string | undefined {
    return slot === undefined ? undefined : (this.moved.get(slot) ?? this.driver.cluster?.ownerOf(slot));
  }

  /** If the master of the slot has failed, another server knows who has taken over, and redirects the command. */
  private firstAddress(cluster: Cluster, slot: number | undefined): string {
    const owner = this.ownerOf(slot);
    const isSound = (address: string) => !this.masters.get(address)?.isSuspect;
    this.reached ||= owner !== undefined;
    if (owner && isSound(owner)) return owner;
    const nodes = cluster.nodes();
    return anyOf(nodes.filter(isSound)) ?? anyOf(nodes) ?? owner ?? '';
  }

  private masterAt(address: string): Master {
    let master = this.masters.get(address);
    if (!master) {
      this.masters.set(address, (master = new Master(address, this)));
      this.driver.watchers.add(this.onChange);
    }
    return master;
  }
}
