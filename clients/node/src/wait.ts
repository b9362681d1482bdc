import { type Claim, POLL_MS } from './claim';
import { explain, isRefusal, LockError, LostError, mayHaveRun, TakenError } from './errors';
import { RELEASE_MS } from './farewell';
import { Bell, ignore, now, Silence, within } from './time';

/** The server keeps a position in the queue for this long without a new request. */
const KEEP_MS = 5000;
/** How long after the end of a wait an answer may still arrive. */
const GRACE_MS = 400;
/** A request is repeated after a grant that came too late, but not for ever: the ttl may be below the round trip. */
const MAX_LATE_GRANTS = 3;

export interface Grant {
  token: number;
  /** When the successful request was sent. */
  asked: number;
  /** Whether a loss could go unnoticed until the first extension. */
  needsCheck: boolean;
}

/** Asks for a lock until the server grants it. A wait that fails leaves nothing on the server. */
export class Wait {
  private readonly end: number;
  private readonly keep: number;
  private readonly bell = new Bell();
  private knownToServer = false;
  private lateGrants = 0;
  /** The error of the latest request that the server has answered. */
  private refusal: unknown;

  constructor(private readonly claim: Claim) {
    const { wait, ttl } = claim.settings;
    this.end = now() + wait;
    this.keep = Math.min(KEEP_MS, ttl);
    claim.wake = this.bell.ring;
    claim.interrupt = (reason) => claim.alarm.abort(new LockError(`${claim.label}: ${reason}`));
  }

  /** `take` runs in the same step as the last check, so that no notification falls between the wait and the hold. */
  async run<T>(take: (grant: Grant) => T): Promise<T> {
    const { claim } = this;
    const unwatch = claim.alarm.watch(this.bell.ring);
    try {
      return await this.repeat(take);
    } catch (error) {
      if (!this.knownToServer && !claim.inDoubt) {
        claim.farewell = () => undefined;
        claim.freeKeys();
      }
      await within(RELEASE_MS, claim.end()).catch(ignore);
      claim.alarm.throwIfAborted();
      throw explain(error instanceof Silence ? (this.refusal ?? error) : error, claim.label);
    } finally {
      unwatch();
    }
  }

  private async repeat<T>(take: (grant: Grant) => T): Promise<T> {
    const { claim } = this;
    for (;;) {
      claim.alarm.throwIfAborted();
      const asked = now();
      // The last request has no QUEUE, so that the server tells a quarantine from a taken lock.
      const queue = asked < this.end;
      let pause = POLL_MS;
      try {
        const token = await this.ask(queue);
        claim.alarm.throwIfAborted();
        // A notification may mean a loss. In a cluster, QUEUE names a shard channel, which reports none.
        const needsCheck = this.bell.rung || (queue && claim.slot !== undefined);
        if (token && now() < claim.validUntil(asked)) return take({ token, asked, needsCheck });
        // With a cooldown, the expired hold would be in the way of the next request.
        if (token && !claim.settings.cooldown && ++this.lateGrants <= MAX_LATE_GRANTS) continue;
        if (token) throw new LostError(`${claim.label}: the answer took longer than the lease`);
        if (!queue) throw new TakenError(`${claim.label}: taken by somebody else`);
        if (claim.hearsGrants()) pause = 1000;
      } catch (error) {
        if (!queue || !claim.link.isTemporary(error)) throw error;
      }
      await this.bell.pause(Math.min(pause, this.keep / 3, this.end - now()));
    }
  }

  private async ask(queue: boolean): Promise<number> {
    const { claim } = this;
    const { ttl, wait, shared, limit, cooldown, atLeast } = claim.settings;
    // A first lease that covers atLeast survives a crash, and the server refuses too long a time before the work.
    const command = claim.command('ACQUIRE', Math.max(ttl, atLeast));
    if (shared) command.push('SHARED');
    if (limit) command.push('LIMIT', String(limit));
    if (cooldown) command.push('COOLDOWN', String(cooldown));
    if (queue) command.push('QUEUE', String(this.keep));
    const patience = wait === 0 ? Infinity : Math.max(0, this.end - now()) + GRACE_MS;
    try {
      const answer = claim.sendWithNotify(command, ['requests', claim.keys[0]], queue);
      const token = Number(await within(patience, answer, claim.alarm.watch));
      this.knownToServer ||= queue || token > 0;
      this.refusal = undefined;
      return token;
    } catch (error) {
      claim.inDoubt ||= claim.alarm.aborted || mayHaveRun(error);
      if (isRefusal(error)) this.refusal = error;
      throw error;
    }
  }
}
