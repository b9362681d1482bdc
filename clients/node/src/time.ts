/** Node runs a longer timer at once. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

export const now = (): number => performance.now();

export function ignore(): void {}

/** Calls back after `ms`, unless the returned function is called first. */
export function after(ms: number, callback: () => void): () => void {
  const timer = setTimeout(callback, Math.max(0, Math.min(Math.ceil(ms), LONGEST_TIMER_MS)));
  return () => clearTimeout(timer);
}

/** Waits for an answer until the time is over or the signal aborts. */
export function within<T>(ms: number, answer: Promise<T>, signal?: AbortSignal): Promise<T> {
  let tidy = ignore;
  return new Promise<T>((resolve, reject) => {
    answer.then(resolve, reject);
    signal?.throwIfAborted();
    const abort = () => reject(signal?.reason as Error);
    // After the event loop was blocked, timers run before Node reads an answer that has long arrived.
    const stop = after(ms, () => setImmediate(() => reject(new Error('the server does not answer'))));
    signal?.addEventListener('abort', abort);
    tidy = () => {
      stop();
      signal?.removeEventListener('abort', abort);
    };
  }).finally(tidy);
}

/** A pause that can end early. A ring between two pauses ends the next one. */
export class Bell {
  private rung = false;
  private wake = ignore;

  readonly ring = (): void => {
    this.rung = true;
    this.wake();
  };

  async pause(ms: number): Promise<void> {
    const stop = after(ms, this.ring);
    if (!this.rung) await new Promise<void>((resolve) => (this.wake = resolve));
    stop();
    this.rung = false;
  }
}
