import { constants } from 'node:os';
import { afterReading, now } from './time';

const nextTick = process.nextTick.bind(process); // Test frameworks replace it later.
const SIGNALS = ['SIGTERM', 'SIGINT'] as const;
/** Marks the listeners of all copies of this package. Otherwise, each would take the other's for the program's. */
const OURS = Symbol.for('redis-lock-client.listener');

const mark = <T extends object>(listener: T): T => Object.assign(listener, { [OURS]: true });
const isForeign = (listener: object): boolean => !(OURS in listener);

/** While there are locks, runs a synchronous task when the process exits, or when an unhandled signal ends it. */
export class ExitWatch {
  private locks = 0;
  private locksWithSignals = 0;
  private wantsExit = false;
  private wantsSignals = false;
  private isLeaving = false;

  constructor(private readonly task: () => void) {}

  count(change: 1 | -1, withSignals: boolean): void {
    this.locks += change;
    if (withSignals) this.locksWithSignals += change;
    if (change > 0) this.want(true, this.wantsSignals || withSignals);
    else if (!this.isLeaving && this.hasSpareListeners()) this.leave(-Infinity, 0, nextTick);
  }

  private hasSpareListeners(): boolean {
    return this.locks === 0 || (this.wantsSignals && this.locksWithSignals === 0);
  }

  /** Node drops a pending signal when its last listener goes. So they go just after the event loop has looked. */
  private leave(since: number, turns: number, later: (step: () => void) => void = afterReading): void {
    this.isLeaving = true;
    later(() => {
      this.isLeaving = false;
      if (!this.hasSpareListeners()) return;
      // Only the time between two turns of the loop counts. The limit grows, so that a slow machine gets there too.
      if (now() - since > turns / 10) this.leave(turns === 0 ? since : now(), turns + 1);
      else this.want(this.locks > 0, false);
    });
  }

  private want(exit: boolean, signals: boolean): void {
    if (exit === this.wantsExit && signals === this.wantsSignals) return;
    if (exit !== this.wantsExit) {
      const events: NodeJS.EventEmitter = process;
      const change = exit ? 'on' : 'off';
      events[change]('exit', this.onExit)[change]('removeListener', this.standIn)[change]('newListener', this.onNew);
    }
    this.wantsExit = exit;
    this.wantsSignals = signals;
    this.standIn();
  }

  private readonly onNew = (event: string): void => {
    if (event !== 'exit' && !SIGNALS.some((signal) => signal === event)) return;
    queueMicrotask(() => {
      if (this.wantsExit && !this.isLast()) process.off('exit', this.onExit).on('exit', this.onExit);
      this.standIn();
    });
  };

  /** Listens only while nobody else does: some libraries end the process only if they are the last listener. */
  private readonly standIn = (): void => {
    for (const signal of SIGNALS) {
      const listeners = process.listeners(signal);
      const isWanted = this.wantsSignals && !listeners.some(isForeign);
      if (isWanted !== listeners.includes(this.die)) process[isWanted ? 'on' : 'off'](signal, this.die);
    }
  };

  private isLast(): boolean {
    const listeners = process.listeners('exit');
    return !listeners.slice(listeners.indexOf(this.onExit)).some(isForeign);
  }

  /** The program's own `exit` listeners may still work under a lock. If one has yet to run, the locks stay. */
  private readonly onExit = mark((): void => {
    if (this.isLast()) this.task();
  });

  private readonly die = mark((signal: NodeJS.Signals): void => {
    this.task();
    this.want(false, false);
    if (process.listenerCount(signal) > 0) return; // Another copy of the package is next.
    process.kill(process.pid, signal);
    process.exit(128 + constants.signals[signal]); // Process 1 of a container survives the signal.
  });
}
