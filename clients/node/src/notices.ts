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
  /** Whether the server has confirmed the channel of a slot. The plain channel has no slot. */
  private readonly confirmed = new Map<number | undefined, boolean>();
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
    this.line = this.open();
    if (this.line) this.subscribe(this.line, undefined);
  }

  /** Whether a waiter need not poll. Subscribes to the channel of its slot if that is missing. */
  hearsGrants(slot: number | undefined): boolean {
    if (!this.line || !this.confirmed.get(undefined) || this.audience.lacksChannels) return false;
    if (!this.confirmed.has(slot) && !this.audience.lacksShardChannels) this.subscribe(this.line, slot);
    return this.confirmed.get(slot) === true;
  }

  onEnd(): void {
    if (this.confirmed.get(undefined)) this.wake(); // The master may have gone, or a slot may have moved.
    this.line = undefined;
    this.confirmed.clear();
    this.retry.set(now() + RECONNECT_MS);
  }

  private subscribe(line: Line, slot: number | undefined): void {
    const { audience } = this;
    if (this.confirmed.size > SPARE_CHANNELS + 2 * audience.all.size) return line.close();
    this.confirmed.set(slot, false);
    const isShard = slot !== undefined;
    line.use((connection) => connection.subscribe(this.channelOf(slot), isShard, audience.wake)).then(
      () => {
        if (this.line !== line) return;
        this.confirmed.set(slot, true);
        this.wake(slot);
      },
      (error) => {
        if (isForbidden(error)) audience[isShard ? 'lacksShardChannels' : 'lacksChannels'] = true;
        if (!isShard || !isForbidden(error)) line.close();
      },
    );
  }

  /** Wakes those who may have missed a message. */
  private wake(slot?: number): void {
    for (const claim of this.audience.at(this.address)) {
      if (slot === undefined || claim.slot === slot) claim.wake();
    }
  }
}
