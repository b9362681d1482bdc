import { constants } from 'node:os';

const SIGNALS = ['SIGTERM', 'SIGINT'] as const;
const TASKS = Symbol.for('redis-lock-client.exit');

/** Runs a synchronous task when the process exits, or when a signal that nobody handles ends it. */
export function atExit(task: () => void): void {
  // Copies of this package share the tasks. Otherwise, each would take the other's listener for the program's.
  const shared = process as { [TASKS]?: Set<() => void> };
  (shared[TASKS] ??= watchProcess()).add(task);
}

/** The program's own `exit` listeners may still work under a lock, so the task comes after them. */
function afterExitListeners(task: () => void): void {
  const isLast = () => process.listeners('exit').at(-1) === onExit;

  function onExit(): void {
    if (isLast()) return task();
    // A listener was added just before process.exit(), which calls reallyExit after all listeners.
    const internals = process as unknown as { reallyExit: (code: number) => void };
    const { reallyExit } = internals;
    internals.reallyExit = (code) => {
      task();
      reallyExit.call(process, code);
    };
  }

  function moveLast(): void {
    if (!isLast()) process.off('exit', onExit).on('exit', onExit);
  }

  process.on('exit', onExit).on('newListener', () => queueMicrotask(moveLast));
}

function watchProcess(): Set<() => void> {
  const tasks = new Set<() => void>();

  function runTasks(): void {
    for (const task of tasks) task();
    tasks.clear();
  }

  function die(signal: NodeJS.Signals): void {
    runTasks();
    process.off('removeListener', standIn).off(signal, die);
    process.kill(process.pid, signal);
    process.exit(128 + constants.signals[signal]); // Process 1 of a container survives the signal.
  }

  // Listen only while nobody else does: some libraries end the process only if they are the last listener.
  // The listener stays between locks, because Node drops a pending signal when its last listener goes.
  function standIn(): void {
    for (const signal of SIGNALS) {
      if (process.listenerCount(signal) === 0) process.on(signal, die);
      else if (process.listenerCount(signal) > 1) process.off(signal, die);
    }
  }

  afterExitListeners(runTasks);
  process.on('removeListener', standIn).on('newListener', () => queueMicrotask(standIn));
  standIn();
  return tasks;
}
