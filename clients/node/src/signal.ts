import { setMaxListeners } from 'node:events';
import { ignore } from './time';

/** Aborts when the work must stop. `error` is the name that redlock 5 uses for `reason`. */
export type LockSignal = AbortSignal & { readonly error: Error | undefined };

/** Controls a signal that follows its parents, and that is up to date even if no timer has run. */
export class Alarm {
  private readonly controller = new AbortController();
  readonly signal = this.controller.signal as LockSignal;
  /** Runs whenever the signal is read. */
  beforeRead = ignore;

  constructor(private parents: AbortSignal[]) {
    const fresh = (name: keyof AbortSignal) => ({
      get: (): unknown => {
        this.beforeRead();
        this.follow();
        return Reflect.get(AbortSignal.prototype, name, this.signal);
      },
    });
    Object.defineProperties(this.signal, {
      aborted: fresh('aborted'),
      reason: fresh('reason'),
      error: fresh('reason'),
      throwIfAborted: fresh('throwIfAborted'),
    });
    setMaxListeners(Infinity, this.signal, ...parents); // Any number of requests may share a signal.
    for (const parent of parents) parent.addEventListener('abort', this.follow);
  }

  abort(reason: unknown): void {
    this.detach();
    this.controller.abort(reason);
  }

  detach(): void {
    for (const parent of this.parents) parent.removeEventListener('abort', this.follow);
    this.parents = [];
  }

  private readonly follow = (): void => {
    const parent = this.parents.find((signal) => signal.aborted);
    if (parent) this.abort(parent.reason);
  };
}
