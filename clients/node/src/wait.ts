import { type Claim, POLL_MS } from './claim';
import { explain, LostError, mayHaveRun, TakenError } from './errors';
import { RELEASE_MS } from './farewell';
import { ignore, now, within } from './time';

/** The server keeps a position in the queue for this long without a new request. */
const KEEP_MS = 5000;
/** How long after the end of a wait an answer may still arrive. */
const GRACE_MS = 400;

export interface Grant {
  token: number;
  /** When the successful request was sent. */
  asked: number;
}

/** Asks for a lock until the server grants it. A wait that fails leaves nothing on the server. */
export class Wait {
  private readonly end: number;
  private readonly keep: number;
  private knownToServer = false;

  constructor(private readonly claim: Claim) {
    const { wait, ttl } = claim.settings;
    this.end = now() + wait;
    this.keep = Math.min(KEEP_MS, ttl);
  }

  async run(): Promise<Grant> {
    const { claim } = this;
    try {
      return await this.repeat();
    } catch (error) {
      if (!this.knownToServer && !claim.inDoubt) {
        claim.farewell = () => undefined;
        claim.freeKeys();
      }
      await within(RELEASE_MS, claim.end()).catch(ignore);
      claim.alarm.signal.throwIfAborted();
      throw explain(error, claim.label);
    }
  }

  private async repeat(): Promise<Grant> {
    const { claim } = this;
    for (;;) {
      claim.alarm.signal.throwIfAborted();
      const asked = now();
      // The last request has no QUEUE, so that the server tells a quarantine from a taken lock.
      const queue = asked < this.end;
      let pause = POLL_MS;
      try {
        const token = await this.ask(queue);
        claim.alarm.signal.throwIfAborted();
        if (token && now() < claim.validUntil(asked)) return { token, asked };
        if (token) throw new LostError(`${claim.label}: the answer took longer than the lease`);
        if (!queue) throw new TakenError(`${claim.label}: taken by somebody else`);
        if (claim.link.hearsGrants) pause = 1000;
      } catch (error) {
        if (!queue || !claim.link.isTemporary(error)) throw error;
      }
      await claim.bell.pause(Math.min(pause, this.keep / 3, this.end - now()));
    }
  }

  private async ask(queue: boolean): Promise<number> {
    const { claim } = this;
    const { ttl, shared, limit, cooldown, atLeast } = claim.settings;
    // A first lease that covers atLeast survives a crash, and the server refuses too long a time before the work.
    const command = claim.command('ACQUIRE', Math.max(ttl, atLeast));
    if (shared) command.push('SHARED');
    if (limit) command.push('LIMIT', String(limit));
    if (cooldown) command.push('COOLDOWN', String(cooldown));
    if (queue) command.push('QUEUE', String(this.keep));
    try {
      const token = await this.inTime(claim.link.sendWithNotify(claim.keys[0], command, queue));
      this.knownToServer ||= queue || token > 0;
      return token;
    } catch (error) {
      claim.inDoubt ||= claim.alarm.signal.aborted || mayHaveRun(error);
      throw error;
    }
  }

  private inTime(answer: Promise<number>): Promise<number> {
    const { settings, alarm } = this.claim;
    return within(settings.wait === 0 ? Infinity : Math.max(0, this.end - now()) + GRACE_MS, answer, alarm.signal);
  }
}
