import { performance } from 'node:perf_hooks';
import * as timers from 'node:timers';

// Test frameworks replace these later. A fake timer that is dropped would take all deadlines with it.
const { clearTimeout, setImmediate, setTimeout } = timers;

/** Node runs a longer timer at once. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

export const now = (): number => performance.now();

export function ignore(): void {}

/** A deadline. Few deadlines are reached, so all of them share one timer of Node, which is seldom set. */
export class Timer {
  /** A binary heap, with the earliest deadline first. */
  private static readonly heap: Timer[] = [];
  private static shared?: NodeJS.Timeout;
  private static sharedAt = Infinity;
  private static awaited = 0;
  private at = 0;
  private index = -1;

  /** Only a timer that a caller awaits keeps the process alive. */
  constructor(private readonly callback: () => void, private readonly isAwaited = false) {}

  set(at: number): this {
    this.stop();
    this.at = at;
    this.settle(Timer.heap.length);
    if (this.isAwaited && Timer.awaited++ === 0) Timer.shared?.ref();
    if (!Timer.shared || at < Timer.sharedAt) Timer.arm(at);
    return this;
  }

  stop(): void {
    if (this.index < 0) return;
    const last = Timer.heap.pop();
    if (last !== this) last?.settle(this.index);
    this.index = -1;
    if (this.isAwaited && --Timer.awaited === 0) Timer.shared?.unref();
  }

  /** Fills a hole in the heap, which first moves up or down to where this deadline belongs. */
  private settle(hole: number): void {
    const { heap } = Timer;
    const timeAt = (index: number) => heap[index]?.at ?? Infinity;
    for (;;) {
      const parent = (hole - 1) >> 1;
      const child = 2 * hole + (timeAt(2 * hole + 2) < timeAt(2 * hole + 1) ? 2 : 1);
      const next = hole > 0 && timeAt(parent) > this.at ? parent : timeAt(child) < this.at ? child : hole;
      const timer = next === hole ? this : (heap[next] as Timer);
      heap[hole] = timer;
      timer.index = hole;
      if (timer === this) return;
      hole = next;
    }
  }

  private static arm(at: number): void {
    clearTimeout(Timer.shared);
    Timer.sharedAt = at;
    Timer.shared = setTimeout(Timer.fire, Math.max(1, Math.min(Math.ceil(at - now()), LONGEST_TIMER_MS)));
    if (Timer.awaited === 0) Timer.shared.unref();
  }

  private static readonly fire = (): void => {
    const time = now();
    for (let first; (first = Timer.heap[0]) && first.at <= time; ) {
      first.stop();
      void Promise.resolve().then(first.callback);
    }
    Timer.shared = undefined;
    if (Timer.heap[0]) Timer.arm(Timer.heap[0].at);
  };
}

/** After the event loop was blocked, timers run before Node reads an answer that has long arrived. */
export function afterReading(callback: () => void): void {
  setImmediate(callback);
}

export class Silence extends Error {
  override message = 'the server does not answer';
}

/** Calls back when something aborts, until the returned function is called. */
export type Watch = (onAbort: (reason: unknown) => void) => () => void;

/** Waits for an answer until the time is over or the wait is aborted. The process stays alive meanwhile. */
export function within<T>(ms: number, answer: Promise<T>, watch?: Watch): Promise<T> {
  return new Promise<T>((resolve, reject: (reason: unknown) => void) => {
    const end = <V>(settle: (value: V) => void) => (value: V) => {
      timer.stop();
      unwatch?.();
      settle(value);
    };
    const fail = end(reject);
    const timer = new Timer(() => afterReading(() => fail(new Silence())), true).set(now() + ms);
    const unwatch = watch?.(fail);
    answer.then(end(resolve), fail);
  });
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => new Timer(resolve).set(now() + ms));
}

/** A pause that can end early. A ring between two pauses ends the next one. */
export class Bell {
  rung = false;
  private wake = ignore;

  readonly ring = (): void => {
    this.rung = true;
    this.wake();
  };

  async pause(ms: number): Promise<void> {
    const timer = new Timer(this.ring, true).set(now() + ms);
    if (!this.rung) await new Promise<void>((resolve) => (this.wake = resolve));
    timer.stop();
    this.rung = false;
  }
}
