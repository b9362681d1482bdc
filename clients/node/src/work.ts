// Runs the caller's code under a lock, and chooses the outcome.

import { HaltedError, LostError, UnconfirmedError } from './errors';
import { enclosingLeases, type Lease } from './lease';
import type { LockSignal } from './signal';
import { now, Timer } from './time';

/** How long `using` still waits for work that has lost its lock. */
const STOP_MS = 700;

/** The code that runs while the lock is held. It must stop when the signal aborts. */
export type Work<T> = (signal: LockSignal, token: number) => T | PromiseLike<T>;

/** Requests the lock, runs the work, and releases the lock. */
export function runAndRelease<T>(request: () => Promise<Lease>, work: (lease: Lease) => T | PromiseLike<T>): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>();
  let timer: Timer | undefined;
  const run = async () => {
    const lease = await request();
    // The work may hang on the same frozen server. But an enclosing lock must not be released while the work runs.
    if (enclosingLeases().length === 0) {
      lease.onLoss = (loss) => {
        timer = new Timer(() => reject(lease.unlessUnsettled(loss)), true).set(now() + STOP_MS);
      };
    }
    try {
      lease.request.alarm.throwIfAborted();
      const result = await lease.run(() => work(lease));
      await lease.release();
      resolve(result);
    } catch (cause) {
      // If the release itself has failed, this one has the same error.
      reject(await lease.release().then(() => cause, (error: unknown) => mostTelling(error, cause)));
    }
    timer?.stop();
  };
  run().catch(reject);
  return promise;
}

/** Chooses between the error of the release and that of the work. */
function mostTelling(error: unknown, cause: unknown): unknown {
  // A loss would hide that a write may have run.
  if (cause instanceof UnconfirmedError || cause instanceof HaltedError) return cause;
  // A loss matters more than any other error of the work, which becomes its cause.
  if (error instanceof UnconfirmedError) return new UnconfirmedError(error.message, { cause });
  if (error instanceof LostError && !isEchoOf(error, cause)) return new LostError(error.message, { cause });
  return error;
}

/** Whether the work has only passed the loss on. Node's own functions wrap a signal's reason in an AbortError. */
function isEchoOf(loss: LostError, workError: unknown): boolean {
  if (workError === loss) return true;
  return workError instanceof Error && workError.name === 'AbortError' && workError.cause === loss;
}
