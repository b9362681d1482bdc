// The tries of one guard or commit.

import { exists, getKeyIndexes } from '@ioredis/commands';
import type { Command } from './drivers/driver';
import { hasCode, isRefusal, isStillOpening, LostError } from './errors';
import type { Holder } from './holders';
import { Line, type Turn } from './line';
import type { Lane } from './master';
import { isRead } from './reads';
import { MAX_ERROR_PAUSE_MS } from './request';
import type { Router } from './router';
import { now, Silence } from './time';

/** The time from the call to the start of its last try. */
const MAX_REPEAT_TIME_MS = 15_000;
/** Work that has been told to stop gets this time while a slot moves, so that it can clean up. */
const BRIEF_REPEAT_TIME_MS = 1500;
const MIN_REPEAT_PAUSE_MS = 100;
/** A reply that is too large for the server's buffer breaks each connection. */
const MAX_BREAKS = 5;
/** After these errors, the command has not run. The router gives up after a few redirections. */
const NOT_RUN = ['ASK', 'LOADING', 'MASTERDOWN', 'MOVED', 'QUARANTINE', 'READONLY', 'TRYAGAIN'];
/** The words of LOCK.GUARD before the guarded command. */
const GUARD_WORDS = 3;

type Verdict = 'repeat' | 'repeat on another master' | 'fail';

/** The lines that are not empty, for each router and hold. */
const allLines = new WeakMap<Router, Map<string, Line<GuardedCall>>>();
let calls = 0;

function linesOf(router: Router): Map<string, Line<GuardedCall>> {
  const lines = allLines.get(router) ?? new Map<string, Line<GuardedCall>>();
  allLines.set(router, lines);
  return lines;
}

/** Returns nothing unless guards or commits of this hold have no outcome yet. */
export function lineOf(router: Router, { token, keys }: Holder): Line<GuardedCall> | undefined {
  return allLines.get(router)?.get(`${token} ${keys[0]}`);
}

export class GuardedCall implements Turn {
  readonly number = ++calls;
  readonly holder: Holder | undefined;
  travelsAlone: boolean;
  private readonly isCommit: boolean;
  private readonly lineName: string;
  private readonly calledAt = now();
  /** Whether a server may have the latest try, and has not redirected it. */
  private isDelivered = false;
  /** Where the latest try went. */
  private master = '';
  /** How many tries were sent on a connection that then broke. */
  private breaks = 0;

  constructor(
    private readonly router: Router,
    private readonly key: string,
    private readonly token: number,
    private readonly command: Command,
    private readonly wantsBuffers: boolean,
  ) {
    this.holder = router.holders.find(key, token);
    this.isCommit = command[0] === 'LOCK.COMMIT';
    this.travelsAlone = this.isCommit;
    this.lineName = `${token} ${this.holder?.keys[0] ?? key}`;
  }

  /** Returns the reply, or throws the error of the last try. */
  async run(): Promise<unknown> {
    const lines = linesOf(this.router);
    const line = lines.get(this.lineName) ?? new Line<GuardedCall>();
    lines.set(this.lineName, line);
    let mayHaveRun = true;
    try {
      const admission = line.enter(this);
      if (admission) {
        await admission;
        // Otherwise each command of a long line would add its own timeout to the outage.
        if (line.trouble && !this.mayTryAt(now(), line.trouble)) throw this.endReason(line.trouble);
      }
      const reply = await this.insist(line);
      if (this.holder) this.holder.isUnconfirmed = false;
      return reply;
    } catch (error) {
      mayHaveRun = this.mayHaveRun(error);
      if (this.holder && this.isCommit && mayHaveRun) this.holder.isUnconfirmed = !hasCode(error, 'HALTED');
      throw error;
    } finally {
      line.leave(this, mayHaveRun);
      if (line.isEmpty) lines.delete(this.lineName);
    }
  }

  /** Whether the latest try may have had an effect, although it has failed. */
  mayHaveRun(error: unknown): boolean {
    if (!this.isDelivered || error instanceof LostError) return false;
    if (!isRefusal(error) || (this.isCommit && hasCode(error, 'CLUSTERDOWN'))) return true;
    return ['UNBLOCKED', 'HALTED', 'ERR internal error'].some((code) => hasCode(error, code));
  }

  /** Decides what follows a try that has failed. clients/DESIGN.md has this rule as a table. */
  private repeatRule(error: unknown): Verdict {
    if (!this.isDelivered) return this.router.isTemporary(error) ? 'repeat' : 'fail';
    if (NOT_RUN.some((code) => hasCode(error, code))) return 'repeat';
    if (hasCode(error, 'CLUSTERDOWN') && !this.isCommit) return 'repeat';
    if (!this.onlyReads()) return 'fail';
    if (error instanceof Silence) return 'repeat on another master';
    const isBroken = !isRefusal(error) && this.breaks <= MAX_BREAKS;
    return isBroken || hasCode(error, 'UNBLOCKED') ? 'repeat' : 'fail';
  }

  private async insist(line: Line<GuardedCall>): Promise<unknown> {
    for (;;) {
      try {
        const reply = await this.sendOnce();
        line.trouble = undefined;
        return reply;
      } catch (error) {
        const verdict = this.repeatRule(error);
        line.trouble = verdict === 'fail' ? undefined : error;
        if (verdict === 'fail') throw error;
        const failedAt = now();
        await line.reenter(this);
        if (line.overtakers.some((other) => other.number > this.number && this.conflictsWith(other))) throw error;
        const isDue = verdict === 'repeat' ? this.pause(line, failedAt, error) : this.awaitOtherMaster(line, failedAt, error);
        if (!(await isDue)) throw this.endReason(error);
      }
    }
  }

  private async sendOnce(): Promise<unknown> {
    const { router, holder, command, wantsBuffers, isCommit } = this;
    const beforeSending = () => {
      this.isDelivered = true;
      if (holder && isCommit) holder.isCommitting = true;
    };
    // A commit waits for a replica, as a request does. Its own topic lets it take the least busy connection.
    const lane: Lane = isCommit
      ? { kind: 'request', topic: `commit ${this.lineName}`, wantsBuffers, beforeSending }
      : { kind: 'guard', topic: String(this.token), wantsBuffers, beforeSending };
    this.isDelivered = false;
    try {
      return await router.call(router.slotOf(this.key), lane, (master, asking) => {
        this.isDelivered = false;
        this.master = router.nameOf(master.address);
        return master.send(command, asking, lane);
      });
    } catch (error) {
      if (this.isDelivered && !isRefusal(error)) this.breaks++;
      throw error;
    } finally {
      if (holder && isCommit) holder.isCommitting = false;
    }
  }

  /** Returns whether the next try may begin. */
  private async pause(line: Line<GuardedCall>, failedAt: number, error: unknown): Promise<boolean> {
    const length = Math.min(Math.max(MIN_REPEAT_PAUSE_MS, (failedAt - this.calledAt) / 10), MAX_ERROR_PAUSE_MS);
    const due = isStillOpening(error) ? failedAt : failedAt + length;
    if (now() < due && this.mayTryAt(due, error)) await line.bell.pauseUntil(due);
    return this.mayTryAt(Math.max(due, now()), error);
  }

  /** An extension finds the master that works. If that is the silent one, the read was only slow. */
  private async awaitOtherMaster(line: Line<GuardedCall>, silentAt: number, error: unknown): Promise<boolean> {
    const { holder } = this;
    if (!holder || this.router.hasOneAddress()) return false;
    const isExtended = () => holder.extended !== undefined && holder.extended.asked >= silentAt;
    if (!isExtended()) holder.extendNow();
    while (this.mayTryAt(now(), error)) {
      if (isExtended()) return holder.extended?.master !== this.master;
      await line.bell.pauseUntil(now() + MIN_REPEAT_PAUSE_MS);
    }
    return false;
  }

  private mayTryAt(time: number, error: unknown): boolean {
    const { router, holder } = this;
    if (router.closing || router.isClosed() || this.endReason(undefined)) return false;
    const age = time - this.calledAt;
    if (isStillOpening(error) && age < router.connectMs) return true;
    if (router.driver.isInMemory || holder?.isAborted()) {
      const isClusterChanging = hasCode(error, 'TRYAGAIN') || hasCode(error, 'CLUSTERDOWN');
      return isClusterChanging && age <= BRIEF_REPEAT_TIME_MS;
    }
    return age < MAX_REPEAT_TIME_MS;
  }

  /** Returns a LostError if the hold has ended, and otherwise the given error. */
  private endReason(cause: unknown): unknown {
    if (this.holder) return this.holder.endReason() ?? cause;
    if (!this.router.holders.hasEnded(this.key, this.token)) return cause;
    return new LostError(`lock ${this.key}: released or lost`, { cause });
  }

  private onlyReads(): boolean {
    return !this.isCommit && isRead(String(this.command[GUARD_WORDS]));
  }

  /** Whether the result depends on the order of two guards. */
  private conflictsWith(other: GuardedCall): boolean {
    if (this.onlyReads() && other.onlyReads()) return false;
    const [own, others] = [this.guardedKeys(), other.guardedKeys()];
    return !own || !others || own.some((key) => others.includes(key));
  }

  /** Returns nothing if the keys are unknown. */
  private guardedKeys(): string[] | undefined {
    const [name = '', ...args] = this.command.slice(GUARD_WORDS).map(String);
    if (!exists(name.toLowerCase())) return undefined;
    return getKeyIndexes(name.toLowerCase(), args).map((index) => String(args[index]));
  }
}
