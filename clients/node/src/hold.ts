/// <reference lib="esnext.disposable" preserve="true" />

import { AsyncLocalStorage } from 'node:async_hooks';
import { type Claim, POLL_MS } from './claim';
import type { Command } from './drivers/driver';
import { explain, hasCode, isRefusal, LostError, textOf } from './errors';
import { RELEASE_MS } from './farewell';
import { guard, type Write } from './guard';
import type { LockSignal } from './signal';
import { ignore, now, Silence, Timer, within } from './time';
import type { Grant } from './wait';

/** A lock that is held. The package extends its lease until it is released or lost. */
export interface Hold extends AsyncDisposable {
  /** The fencing token, which is larger than all earlier tokens of these keys. */
  readonly token: number;
  /** Aborts with a LostError if the lock is lost. */
  readonly signal: LockSignal;
  /** Runs a write command if the lock is still held, and otherwise throws a LostError. */
  guard(...write: Write): Promise<unknown>;
  /** Runs a function as the work of this lock, so that the locks that it requests are nested. */
  run<T>(work: () => T): T;
  /** Releases the lock, and throws a LostError if it was lost. Further calls have the same result. */
  release(): Promise<void>;
}

/** An extension that only checks the lock waits for this long, so that short work needs none. */
const SHORT_HOLD_MS = 25;
const GONE = 'the server no longer has it';

const scope = new AsyncLocalStorage<Lease[]>();
/** Before Node 24, the scope slows every `await` of the program. So it is on only while it can contain a lock. */
let unreleased = 0;

/** The locks whose work is running here, and that are not yet released. The innermost is last. */
export function enclosingLeases(): Lease[] {
  return scope.getStore()?.filter((lease) => !lease.ended) ?? [];
}

export class Lease implements Hold {
  readonly token: number;
  ended = false;
  onLoss: (loss: LostError) => void = ignore;
  private readonly keepUntil: number;
  private deadline: number;
  private nextExtension: number;
  private isExtending = false;
  /** The error of the latest extension, if it has failed. */
  private failure: unknown;
  private loss?: LostError;
  private released?: Promise<void>;
  private readonly timer = new Timer(() => this.keepAlive());

  constructor(readonly claim: Claim, { token, asked, needsCheck }: Grant) {
    const { ttl, atLeast } = claim.settings;
    unreleased++;
    this.token = token;
    this.keepUntil = now() + atLeast;
    this.deadline = claim.validUntil(asked);
    this.nextExtension = asked + (needsCheck ? Math.min(SHORT_HOLD_MS, ttl / 3) : ttl / 3);
    this.timer.set(this.nextExtension);
    claim.alarm.beforeRead = () => this.isHeld();
    claim.farewell = () => this.farewell();
    claim.interrupt = (reason) => this.lose(reason);
    claim.wake = () => {
      this.nextExtension = 0;
      this.keepAlive();
    };
  }

  get signal(): LockSignal {
    return this.claim.alarm.signal;
  }

  async guard(...write: Write): Promise<unknown> {
    const { alarm, link, keys } = this.claim;
    alarm.throwIfAborted();
    try {
      return await within(Infinity, guard(link, keys[0], this.token, write), alarm.watch);
    } catch (error) {
      this.onGuardError(error);
      throw error;
    }
  }

  onGuardError(error: unknown): void {
    if (!this.ended && error instanceof LostError && hasCode(error.cause, 'STALE')) this.lose(GONE);
  }

  run<T>(work: () => T): T {
    return scope.run([...enclosingLeases(), this], work);
  }

  release(): Promise<void> {
    return (this.released ??= this.finish());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** Compares the deadline, because timers do not run while the event loop is blocked. */
  private isHeld(): boolean {
    if (!this.ended && !this.loss && now() >= this.deadline) {
      const cause = this.failure ?? (this.isExtending ? new Silence() : undefined);
      if (cause) this.lose(`its lease has expired after LOCK.EXTEND failed: ${textOf(cause)}`, { cause });
      else this.lose('its lease has expired');
    }
    return !this.ended && !this.loss;
  }

  private lose(reason: string, options?: ErrorOptions): void {
    if (this.loss) return;
    this.loss = new LostError(`${this.claim.label}: lost, because ${reason}`, options);
    this.claim.alarm.abort(this.loss);
    this.onLoss(this.loss);
  }

  /** Does what is due, and sets the timer for the next step. */
  private keepAlive(): void {
    const isHeld = this.isHeld();
    if (this.ended) return;
    // A lost lock that nobody releases keeps no memory, and no listeners on the process.
    if (now() >= this.deadline && !isHeld) return this.claim.forget();
    if (isHeld && !this.isExtending && now() >= this.nextExtension) void this.extend();
    this.timer.set(isHeld && !this.isExtending ? Math.min(this.nextExtension, this.deadline) : this.deadline);
  }

  private async extend(): Promise<void> {
    const { claim } = this;
    const { ttl } = claim.settings;
    const asked = now();
    const command = claim.command('EXTEND', ttl, 'TOKEN', this.token);
    this.isExtending = true;
    this.nextExtension = asked + ttl / 3;
    const reply = await claim.sendWithNotify(command, ['extensions', claim.owner.name], false)
      .then(Number, (error: unknown) => error);
    if (this.isHeld()) {
      if (reply === 1) this.deadline = claim.validUntil(asked);
      else if (reply === 0 || hasCode(reply, 'WRONGTYPE')) this.lose(GONE);
      else if (claim.link.isClosed()) this.lose('the Redis client is closed');
      else {
        claim.link.warn(claim.label, reply);
        this.nextExtension = now() + Math.min(POLL_MS, ttl / 20);
      }
    }
    this.failure = typeof reply === 'number' ? undefined : reply;
    this.isExtending = false;
    this.keepAlive();
  }

  private farewell(): Command | undefined {
    const rest = Math.ceil(this.keepUntil - now());
    // The first lease covers atLeast, so the server may keep a lock whose deadline has passed.
    if (rest > 0) return this.loss ? undefined : this.claim.command('EXTEND', rest, 'EXACT', 'TOKEN', this.token);
    const isOnlyClosed = this.claim.link.closing && now() < this.deadline;
    if (this.loss && this.claim.settings.cooldown && !isOnlyClosed) return undefined; // RELEASE would end the cooldown.
    return this.claim.releaseCommand(this.token);
  }

  private async finish(): Promise<void> {
    this.isHeld();
    this.ended = true;
    if (--unreleased === 0) scope.disable();
    this.timer.stop();
    const kept = now() < this.keepUntil;
    const held = await within(Math.min(RELEASE_MS, this.deadline - now()), this.claim.end()).catch((error: unknown) => {
      // The work was protected, and the lock ends with its lease. Only the promise of atLeast is broken.
      if (kept && !this.loss && isRefusal(error)) throw explain(error, this.claim.label);
    });
    if (held === false) this.lose(GONE);
    if (this.loss) throw this.loss;
    if (held && !kept) this.claim.freeKeys();
  }
}
