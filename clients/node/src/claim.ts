import type { Command } from './drivers/driver';
import { hasCode, mayHaveRun, textOf } from './errors';
import { forgetAtExit, sendAtExit } from './exit';
import type { Link } from './link';
import type { Lane, Master } from './master';
import type { KeyList, Settings } from './options';
import type { Owner } from './owner';
import { Alarm } from './signal';
import { ignore, now, sleep } from './time';

/** The pause before a request is repeated without a notification. */
export const POLL_MS = 50;
/** For this long, the server refuses a delayed ACQUIRE, and the package repeats a failed RELEASE. */
const CANCEL_MS = 10_000;

/** One request for a lock, from its first command until the server has forgotten it. */
export class Claim {
  readonly alarm: Alarm;
  readonly label: string;
  /** The slot of the keys in a cluster. */
  readonly slot: number | undefined;
  /** Whether an ACQUIRE got no answer, and may still reach the server. */
  inDoubt = false;
  /** Makes the wait or the hold ask the server again. */
  wake = ignore;
  /** Ends the wait with an error, or the hold with a loss. */
  interrupt: (reason: string) => void = ignore;
  /** Returns the command that ends the claim now, if one is needed. */
  farewell = (): Command | undefined => this.releaseCommand();
  private master?: Master;
  /** Whether the keys have moved to a master that does not have their slot yet. */
  private isMoving = false;

  constructor(
    readonly link: Link,
    readonly keys: KeyList,
    readonly owner: Owner,
    readonly settings: Settings,
    parents: AbortSignal[],
  ) {
    this.label = `lock ${keys.join(', ')}`;
    this.slot = link.slotOf(keys[0]);
    this.alarm = new Alarm(parents);
    link.audience.add(this);
    sendAtExit(this);
  }

  /** The address of the master that got the latest command. */
  get address(): string | undefined {
    return this.master?.address;
  }

  command(verb: 'ACQUIRE' | 'EXTEND' | 'RELEASE', ...args: (string | number)[]): Command {
    const { keys } = this;
    const command: Command = keys.length === 1 ? [`LOCK.${verb}`, keys[0]] : [`LOCK.M${verb}`, `${keys.length}`, ...keys];
    command.push(this.owner.name);
    for (const arg of args) command.push(String(arg));
    return command;
  }

  releaseCommand(token?: number): Command {
    return token && !this.inDoubt ? this.command('RELEASE', 'TOKEN', token) : this.command('RELEASE', 'CANCEL', CANCEL_MS);
  }

  /** Adds NOTIFY to the command if the server accepts that. */
  async sendWithNotify(command: Command, lane: Lane, queue: boolean): Promise<unknown> {
    const { audience } = this.link;
    const notify = !audience.lacksChannels && (queue || !audience.lacksLossReports);
    try {
      const reply = await this.link.call(this.slot, (master, asking) => {
        this.master = master;
        this.isMoving = asking;
        const channel = master.notices.channelOf(queue ? this.slot : undefined);
        return master.send(notify ? [...command, 'NOTIFY', channel] : command, asking, lane);
      });
      this.master?.prepare();
      return reply;
    } catch (error) {
      if (!notify) throw error;
      if (/^NOPERM .*channel of NOTIFY/.test(textOf(error))) audience.lacksChannels = true;
      else if (!queue && /^ERR (syntax error|wrong number)/.test(textOf(error))) audience.lacksLossReports = true;
      else throw error;
      return this.sendWithNotify(command, lane, queue);
    }
  }

  /** Whether the server will report the grant, so that the caller need not poll. */
  hearsGrants(): boolean {
    return !this.isMoving && !!this.master?.notices.hearsGrants(this.slot);
  }

  /** The end of a lease that was requested at this time, less a margin for clocks that run at different speeds. */
  validUntil(asked: number): number {
    return asked + this.settings.ttl * 0.99 - 2;
  }

  /** Lets later nested requests use the owner for these keys again. */
  freeKeys(): void {
    if (!this.inDoubt) for (const key of this.keys) this.owner.keys.delete(key);
  }

  /** Gives up freeing the lock at the end of the process. */
  forget(): void {
    forgetAtExit(this);
    this.link.audience.delete(this);
    if (this.link.audience.all.size === 0) this.link.onEmpty();
  }

  /** Sends the farewell. Returns whether the owner held the lock, or undefined if that is unknown. */
  async end(): Promise<boolean | undefined> {
    this.alarm.detach();
    this.wake = this.interrupt = ignore;
    const end = now() + CANCEL_MS;
    let unanswered = false;
    try {
      for (let command; now() < end && !this.link.hasEnded && (command = this.farewell()); await sleep(POLL_MS)) {
        try {
          const held = Number(await this.sendFarewell(command)) === 1;
          return unanswered ? undefined : held;
        } catch (error) {
          if (hasCode(error, 'WRONGTYPE')) return false;
          // A program that has closed its client is about to exit, and then sends the farewell.
          if (!this.link.isTemporary(error) && !this.link.isClosed()) throw error;
          unanswered ||= mayHaveRun(error);
        }
      }
    } finally {
      this.forget();
    }
  }

  private sendFarewell(command: Command): Promise<unknown> {
    // An earlier extension must not overtake the one that shortens the lease.
    const lane: Lane | undefined = command[0].endsWith('EXTEND') ? ['extensions', this.owner.name] : undefined;
    return this.link.call(this.slot, (master, asking) => master.send(command, asking, lane));
  }
}
