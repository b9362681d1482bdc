/// <reference lib="esnext.disposable" preserve="true" />

import { AsyncLocalStorage } from 'node:async_hooks';
import { type Claim, POLL_MS } from './claim';
import type { Command } from './drivers/driver';
import { explain, hasCode, isRefusal, LostError } from './errors';
import { RELEASE_MS } from './farewell';
import { guard, type Write } from './guard';
import type { LockSignal } from './signal';
import { after, ignore, now, within } from './time';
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

const scope = new AsyncLocalStorage<Lease[]>();

/** The locks whose work is running here, and that are not yet released. The innermost is last. */
export function enclosingLeases(): Lease[] {
  return scope.getStore()?.filter((lease) => !lease.ended) ?? [];
}

export class Lease implements Hold {
  readonly token: number;
  readonly signal: LockSignal;
  ended = false;
  onLoss: (loss: LostError) => void = ignore;
  private readonly keepUntil: number;
  private deadline = 0;
  private stopTimer = ignore;
  private loss?: LostError;
  private released?: Promise<void>;

  constructor(readonly claim: Claim, { token, asked }: Grant) {
    this.token = token;
    this.signal = claim.alarm.signal;
    this.keepUntil = now() + claim.settings.atLeast;
    this.renew(asked);
    claim.alarm.beforeRead = () => this.isHeld();
    claim.farewell = () => this.farewell();
    // In a cluster, a request with QUEUE could not name the channel, so an EXTEND does that now.
    void this.keepAlive(claim.link.driver.cluster ? asked : asked + claim.settings.ttl / 3);
  }

  async guard(...write: Write): Promise<unknown> {
    this.signal.throwIfAborted();
    return within(Infinity, guard(this.claim.link, this.claim.keys[0], this.token, write), this.signal);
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
    if (!this.ended && now() >= this.deadline) this.lose('its lease has expired');
    return !this.ended && !this.loss;
  }

  private lose(reason: string): void {
    if (this.loss) return;
    this.loss = new LostError(`${this.claim.label}: lost, because ${reason}`);
    this.stopTimer();
    this.claim.bell.ring();
    this.claim.alarm.abort(this.loss);
    this.onLoss(this.loss);
  }

  private renew(asked: number): void {
    this.deadline = this.claim.validUntil(asked);
    this.stopTimer();
    this.stopTimer = after(this.deadline - now(), () => this.isHeld() && this.renew(asked)); // A timer can be early.
  }

  private async keepAlive(next: number): Promise<void> {
    const { link, keys, bell, settings } = this.claim;
    const command = this.claim.command('EXTEND', settings.ttl, 'TOKEN', this.token);
    while (this.isHeld()) {
      await bell.pause(next - now());
      if (!this.isHeld()) return;
      if (link.driver.isClosed()) return this.lose('the Redis client is closed');
      const asked = now();
      const reply = await link.sendWithNotify(keys[0], command, false).catch((error: unknown) => error);
      if (!this.isHeld()) return;
      if (reply === 0 || hasCode(reply, 'WRONGTYPE')) return this.lose('the server no longer has it');
      if (reply === 1) this.renew(asked);
      next = reply === 1 ? asked + settings.ttl / 3 : now() + Math.min(POLL_MS, settings.ttl / 20);
    }
  }

  private farewell(): Command | undefined {
    const rest = Math.ceil(this.keepUntil - now());
    if (this.loss && this.claim.settings.cooldown) return undefined; // RELEASE would end the cooldown.
    if (!this.loss && rest > 0) return this.claim.command('EXTEND', rest, 'EXACT', 'TOKEN', this.token);
    return this.claim.releaseCommand(this.token);
  }

  private async finish(): Promise<void> {
    this.isHeld();
    this.ended = true;
    this.stopTimer();
    this.claim.bell.ring();
    const kept = now() < this.keepUntil;
    const held = await within(Math.min(RELEASE_MS, this.deadline - now()), this.claim.end()).catch((error: unknown) => {
      // The work was protected, and the lock ends with its lease. Only the promise of atLeast is broken.
      if (kept && !this.loss && isRefusal(error)) throw explain(error, this.claim.label);
    });
    if (held === false) this.lose('the server no longer has it');
    if (this.loss) throw this.loss;
    if (held && !kept) this.claim.freeKeys();
  }
}
