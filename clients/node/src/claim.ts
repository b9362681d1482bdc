import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from './drivers/driver';
import { hasCode, mayHaveRun } from './errors';
import { sendAtExit } from './farewell';
import type { Link } from './link';
import type { KeyList, Settings } from './options';
import type { Owner } from './owner';
import { Alarm } from './signal';
import { Bell, now } from './time';

/** The pause before a request is repeated without a notification. */
export const POLL_MS = 50;
/** For this long, the server refuses a delayed ACQUIRE, and the package repeats a failed RELEASE. */
const CANCEL_MS = 10_000;

/** One request for a lock, from its first command until the server has forgotten it. */
export class Claim {
  readonly bell = new Bell();
  readonly alarm: Alarm;
  readonly label: string;
  /** Whether an ACQUIRE got no answer, and may still reach the server. */
  inDoubt = false;
  /** Returns the command that ends the claim now, if one is needed. */
  farewell = (): Command | undefined => this.releaseCommand();
  private readonly stopListening: () => void;
  private readonly forget: () => void;

  constructor(
    readonly link: Link,
    readonly keys: KeyList,
    readonly owner: Owner,
    readonly settings: Settings,
    parents: AbortSignal[],
  ) {
    this.label = `lock ${keys.join(', ')}`;
    this.alarm = new Alarm(parents);
    this.alarm.signal.addEventListener('abort', this.bell.ring);
    this.stopListening = link.notices.join(owner.name, this.bell);
    this.forget = sendAtExit(link.driver, () => this.farewell());
  }

  command(verb: 'ACQUIRE' | 'EXTEND' | 'RELEASE', ...args: (string | number)[]): Command {
    const rest = [...this.keys, this.owner.name, ...args.map(String)];
    return this.keys.length === 1 ? [`LOCK.${verb}`, ...rest] : [`LOCK.M${verb}`, String(this.keys.length), ...rest];
  }

  releaseCommand(token?: number): Command {
    return this.command('RELEASE', ...(token && !this.inDoubt ? ['TOKEN', token] : ['CANCEL', CANCEL_MS]));
  }

  /** The end of a lease that was requested at this time, less a margin for clocks that run at different speeds. */
  validUntil(asked: number): number {
    return asked + this.settings.ttl * 0.99 - 2;
  }

  /** Lets later nested requests use the owner for these keys again. */
  freeKeys(): void {
    if (!this.inDoubt) for (const key of this.keys) this.owner.keys.delete(key);
  }

  /** Sends the farewell. Returns whether the owner held the lock, or undefined if that is unknown. */
  async end(): Promise<boolean | undefined> {
    this.alarm.detach();
    this.stopListening();
    try {
      return await this.deliver();
    } finally {
      this.forget();
    }
  }

  private async deliver(): Promise<boolean | undefined> {
    const end = now() + CANCEL_MS;
    let unanswered = false;
    for (let command = this.farewell(); command && now() < end; command = this.farewell()) {
      try {
        const held = (await this.link.send(this.keys[0], command)) === 1;
        return unanswered ? undefined : held;
      } catch (error) {
        if (hasCode(error, 'WRONGTYPE')) return false;
        // A program that has closed its client is about to exit, and then sends the farewell.
        if (!this.link.isTemporary(error) && !this.link.driver.isClosed()) throw error;
        unanswered ||= mayHaveRun(error);
      }
      await sleep(POLL_MS, undefined, { ref: false });
    }
  }
}
