import type { Connection } from './connection';
import { textOf } from './errors';
import { type Listeners, NEXT_ENDING } from './listeners';
import { uniqueName } from './owner';
import { tagOf } from './slots';
import { inBackground, now, Silence, Timer } from './time';

const RESUBSCRIBE_PAUSE_MS = 25;
/** A new subscription wakes all listeners. Without one after this time, they are woken anyway: the master may have gone. */
const GAP_MS = 250;
/** A new subscription drops the shard channels if about this many are unused. SUNSUBSCRIBE confuses ioredis 5. */
const SPARE_CHANNELS = 256;

/** The key of the plain channel, which has no slot. */
const PLAIN = undefined;

const isForbidden = (error: unknown): boolean => /^(NOPERM|ERR unknown command) /.test(textOf(error));

/** The one subscription on which a master reports grants and losses. */
export class Subscription {
  connection?: Connection;
  private readonly channel = uniqueName('grants') + NEXT_ENDING;
  /** The channels of the current connection, by slot. Only a confirmed one is sure to get each message. */
  private readonly channels = new Map<number | typeof PLAIN, 'requested' | 'confirmed'>();
  private readonly gap = new Timer(() => this.wake(PLAIN));
  private readonly retry = new Timer(() => {
    if (this.listeners.at(this.address).length > 0) this.listen();
  });

  constructor(
    private readonly address: string,
    private readonly listeners: Listeners,
    private readonly open: () => Connection | undefined,
  ) {}

  /** In a cluster, grants need a channel in the slot of their keys. */
  channelOf(slot: number | undefined): string {
    return slot === undefined ? this.channel : `{${tagOf(slot)}}:${this.channel}`;
  }

  listen(): void {
    if (this.connection || this.listeners.lacksChannels) return;
    this.connection = this.open();
    if (this.connection) this.subscribe(this.connection, PLAIN);
  }

  /** Whether a waiter need not poll. Subscribes to the channel of its slot if that is missing. */
  hearsGrants(slot: number | undefined): boolean {
    if (this.listeners.lacksChannels) return false;
    if (!this.connection || !this.isConfirmed(PLAIN)) return false;
    if (!this.channels.has(slot) && !this.listeners.lacksShardChannels) this.subscribe(this.connection, slot);
    return this.isConfirmed(slot);
  }

  /** Takes a connection back that was set aside, unless another one is open. */
  adopt(connection: Connection): boolean {
    if (this.connection?.isOpen) return false;
    this.connection?.setAside();
    this.connection = connection;
    this.subscribe(connection, PLAIN);
    return true;
  }

  onEnd(): void {
    if (this.isConfirmed(PLAIN)) inBackground(() => this.gap.set(now() + GAP_MS));
    this.connection = undefined;
    this.channels.clear();
    inBackground(() => this.retry.set(now() + RESUBSCRIBE_PAUSE_MS));
  }

  private isConfirmed(slot: number | undefined): boolean {
    return this.channels.get(slot) === 'confirmed';
  }

  private subscribe(connection: Connection, slot: number | undefined): void {
    const { listeners } = this;
    const hasTooManyChannels = this.channels.size > SPARE_CHANNELS + 2 * listeners.size;
    if (hasTooManyChannels) return connection.close();
    this.channels.set(slot, 'requested');
    const isShard = slot !== PLAIN;
    connection.use((transport) => transport.subscribe(this.channelOf(slot), isShard, listeners.onMessage)).then(
      () => this.onConfirmed(connection, slot),
      (error) => this.onFailed(connection, isShard, error),
    );
  }

  private onConfirmed(connection: Connection, slot: number | undefined): void {
    if (this.connection !== connection) return;
    this.channels.set(slot, 'confirmed');
    this.gap.stop();
    this.wake(slot);
  }

  private onFailed(connection: Connection, isShard: boolean, error: unknown): void {
    // A silent connection is set aside, and may come back.
    if (error instanceof Silence) return;
    if (isForbidden(error) && isShard) {
      // The connection stays, because its plain channel still reports losses.
      this.listeners.lacksShardChannels = true;
      return;
    }
    if (isForbidden(error)) this.listeners.lacksChannels = true;
    connection.close();
  }

  /** Wakes the listeners that may have missed a message on this channel. A shard channel concerns only waiters. */
  private wake(slot: number | undefined): void {
    for (const listener of this.listeners.at(this.address)) {
      if (slot === PLAIN || (listener.slot === slot && !listener.isWorking)) listener.onGap();
    }
  }
}
