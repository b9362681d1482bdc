import slotOf from 'cluster-key-slot';
import type { Connection } from './connection';
import { textOf } from './errors';
import { type Listeners, NEXT } from './listeners';
import { uniqueName } from './owner';
import { inBackground, now, Silence, Timer } from './time';

const RECONNECT_MS = 25;
/** A new subscription drops the shard channels if about this many are unused. SUNSUBSCRIBE confuses ioredis 5. */
const SPARE_CHANNELS = 256;

let tags: Uint32Array | undefined;
let lastTag = 0;

/** Finds a number whose digits hash to this slot. Not every key can be a hash tag. */
function tagOf(slot: number): number {
  tags ??= new Uint32Array(16384);
  while (!tags[slot]) tags[slotOf(String(++lastTag))] ||= lastTag;
  return tags[slot];
}

const isForbidden = (error: unknown): boolean => /^(NOPERM|ERR unknown command) /.test(textOf(error));

/** The one subscription on which a master reports grants and losses. */
export class Subscription {
  connection?: Connection;
  private readonly channel = uniqueName('grants') + NEXT;
  /** Whether the server has confirmed the channel of a slot. The plain channel has no slot. */
  private readonly confirmed = new Map<number | undefined, boolean>();
  private readonly retry = new Timer(() => this.listeners.at(this.address).length > 0 && this.listen());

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
    if (this.connection) this.subscribe(this.connection, undefined);
  }

  /** Whether a waiter need not poll. Subscribes to the channel of its slot if that is missing. */
  hearsGrants(slot: number | undefined): boolean {
    if (!this.connection || !this.confirmed.get(undefined) || this.listeners.lacksChannels) return false;
    if (!this.confirmed.has(slot) && !this.listeners.lacksShardChannels) this.subscribe(this.connection, slot);
    return this.confirmed.get(slot) === true;
  }

  /** Takes a connection back that was set aside, unless another one is open. */
  adopt(connection: Connection): boolean {
    if (this.connection?.isOpen) return false;
    this.connection?.setAside();
    this.connection = connection;
    this.subscribe(connection, undefined);
    return true;
  }

  onEnd(): void {
    if (this.confirmed.get(undefined)) this.wake(); // The master may have gone, or a slot may have moved.
    this.connection = undefined;
    this.confirmed.clear();
    inBackground(() => this.retry.set(now() + RECONNECT_MS));
  }

  private subscribe(connection: Connection, slot: number | undefined): void {
    const { listeners } = this;
    if (this.confirmed.size > SPARE_CHANNELS + 2 * listeners.all.size) return connection.close();
    this.confirmed.set(slot, false);
    const isShard = slot !== undefined;
    connection.use((transport) => transport.subscribe(this.channelOf(slot), isShard, listeners.onMessage)).then(
      () => {
        if (this.connection !== connection) return;
        this.confirmed.set(slot, true);
        this.wake(slot);
      },
      (error) => {
        if (error instanceof Silence) return;
        if (isForbidden(error)) listeners[isShard ? 'lacksShardChannels' : 'lacksChannels'] = true;
        if (!isShard || !isForbidden(error)) connection.close();
      },
    );
  }

  /** Wakes the listeners that may have missed a message. */
  private wake(slot?: number): void {
    for (const listener of this.listeners.at(this.address)) {
      if (slot === undefined || listener.slot === slot) listener.wake();
    }
  }
}
