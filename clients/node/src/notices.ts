import slotOf from 'cluster-key-slot';
import type { Audience } from './audience';
import { textOf } from './errors';
import type { Line } from './line';
import { uniqueName } from './owner';
import { now, Timer } from './time';

const RECONNECT_MS = 25;
/** A new subscription drops the shard channels if about this many are unused. SUNSUBSCRIBE confuses ioredis 5. */
const SPARE_CHANNELS = 256;

let tags: Uint32Array | undefined;
let lastTag = 0;

/** Finds a number whose digits are in this slot. Not every key can be a hash tag. */
function tagOf(slot: number): number {
  tags ??= new Uint32Array(16384);
  while (!tags[slot]) tags[slotOf(String(++lastTag))] ||= lastTag;
  return tags[slot];
}

const isForbidden = (error: unknown): boolean => /^(NOPERM|ERR unknown command) /.test(textOf(error));

/** The one subscription on which a master reports grants and losses. */
export class Notices {
  line?: Line;
  private readonly channel = uniqueName('grants');
  private listening = false;
  /** The slots with a shard channel, and whether the server has confirmed it. */
  private readonly slots = new Map<number, boolean>();
  private readonly retry = new Timer(() => this.audience.at(this.address).length > 0 && this.listen());

  constructor(
    private readonly address: string,
    private readonly audience: Audience,
    private readonly open: () => Line | undefined,
  ) {}

  /** In a cluster, grants need a channel in the slot of their keys. */
  channelOf(slot: number | undefined): string {
    return slot === undefined ? this.channel : `{${tagOf(slot)}}:${this.channel}`;
  }

  listen(): void {
    if (this.line || this.audience.lacksChannels) return;
    const line = (this.line = this.open());
    line?.use((connection) => connection.subscribe(this.channel, this.audience.wake)).then(
      () => {
        if (this.line !== line) return;
        this.listening = true;
        this.wake();
      },
      (error) => {
        this.audience.lacksChannels ||= isForbidden(error);
        line.close();
      },
    );
  }

  /** Whether a waiter need not poll. Subscribes to the channel of its slot if that is missing. */
  hearsGrants(slot: number | undefined): boolean {
    if (!this.line || !this.listening || this.audience.lacksChannels) return false;
    if (slot === undefined) return true;
    if (!this.slots.has(slot) && !this.audience.lacksShardChannels) this.listenToSlot(this.line, slot);
    return this.slots.get(slot) === true;
  }

  onEnd(): void {
    if (this.listening) this.wake(); // The master may have gone, or a slot may have moved.
    this.line = undefined;
    this.listening = false;
    this.slots.clear();
    this.retry.set(now() + RECONNECT_MS);
  }

  private listenToSlot(line: Line, slot: number): void {
    if (this.slots.size > SPARE_CHANNELS + 2 * this.audience.all.size) return line.close();
    this.slots.set(slot, false);
    line.use((connection) => connection.subscribeToShard(this.channelOf(slot))).then(
      () => {
        if (this.line !== line) return;
        this.slots.set(slot, true);
        this.wake(slot);
      },
      (error) => (isForbidden(error) ? (this.audience.lacksShardChannels = true) : line.close()),
    );
  }

  /** Wakes those who may have missed a message. */
  private wake(slot?: number): void {
    for (const listener of this.audience.at(this.address)) {
      if (slot === undefined || listener.slot === slot) listener.wake();
    }
  }
}
