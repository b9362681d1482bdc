// Frees locks and queue positions when the process exits, or when an unhandled signal ends it.
//
// A listener for a signal changes the program: the signal no longer ends it at once, but waits for the event loop.
// So the package listens only while it has requests, and only for signals that the program does not handle itself.
//
// A lock stays until its lease expires if an `exit` listener of the program throws, calls `process.exit()`, or is added
// in the same tick as the exit. So does a lock that has just moved to a master which the package has not contacted yet.

import { constants } from 'node:os';
import { endInThread, type ExitRequest } from './exit-thread';
import { type Place, Roster } from './roster';
import { afterReading, now } from './time';

const nextTick = process.nextTick.bind(process); // Test frameworks replace it later.

const SIGNALS = ['SIGTERM', 'SIGINT'] as const;
/** A turn of the event loop that takes at most this long counts as short. */
const SHORT_TURN_MS = 0.2;
/** Each longer turn raises that limit by this much, so that a slow or busy process meets it too. */
const SHORT_TURN_STEP_MS = 0.1;
/**
 * Marks the listeners of all copies of this package. Otherwise, one copy would mistake the listeners of another copy
 * for the program's own.
 */
const OURS = Symbol.for('redis-lock-client.listener');

/** What the package listens for. A new request raises this at once, but it falls only some turns after a request. */
type Listening = 'nothing' | 'exit' | 'exitAndSignals';

let listening: Listening = 'nothing';
/** Whether a step of `beginRemoval` is scheduled. There is at most one. */
let isRemovalScheduled = false;
const requests = new Roster<ExitRequest>();
/** How many of `requests` have `handleSignals: false`. */
let requestsWithoutSignals = 0;

/** Ends the request at the end of the process, unless `forgetAtExit` is called first. */
export function endAtExit(request: ExitRequest): Place<ExitRequest> {
  const place = requests.add(request);
  if (request.settings.handleSignals !== false) {
    listenFor('exitAndSignals');
  } else {
    requestsWithoutSignals++;
    if (listening === 'nothing') listenFor('exit');
  }
  return place;
}

export function forgetAtExit(place: Place<ExitRequest>): void {
  if (place.value?.settings.handleSignals === false) requestsWithoutSignals--;
  const wasKnown = requests.delete(place);
  if (wasKnown && !isRemovalScheduled && hasSpareListeners()) beginRemoval();
}

function endAll(): void {
  endInThread(requests.values());
  requests.clear();
  requestsWithoutSignals = 0;
}

function hasSpareListeners(): boolean {
  if (requests.size === 0) return true;
  return listening === 'exitAndSignals' && requestsWithoutSignals === requests.size;
}

/**
 * Node drops a pending signal when its last listener is removed, and the process would then survive SIGTERM. So the
 * listeners are removed just after the event loop has checked for signals. That takes three steps.
 */
function beginRemoval(): void {
  // 1. A program that takes one lock after another has its next request by the next tick, and needs no further step.
  scheduleIfStillSpare(nextTick, () => {
    // 2. The current turn proves nothing: it may have checked for signals long ago.
    scheduleIfStillSpare(afterReading, () => removeAfterShortTurn(SHORT_TURN_MS));
  });
}

/** 3. Each whole turn checks for signals. If the turn was short, there was next to no time for a signal after that. */
function removeAfterShortTurn(limitMs: number): void {
  const start = now();
  scheduleIfStillSpare(afterReading, () => {
    const turnMs = now() - start;
    if (turnMs > limitMs) removeAfterShortTurn(limitMs + SHORT_TURN_STEP_MS);
    else listenFor(requests.size > 0 ? 'exit' : 'nothing');
  });
}

/** Schedules a step of the removal. The removal ends there if a new request needs the listeners by then. */
function scheduleIfStillSpare(schedule: (callback: () => void) => void, step: () => void): void {
  isRemovalScheduled = true;
  schedule(() => {
    isRemovalScheduled = false;
    if (hasSpareListeners()) step();
  });
}

function listenFor(wanted: Listening): void {
  if (wanted === listening) return;
  if (listening === 'nothing') {
    process.on('exit', onExit);
    // The program can add and remove listeners of its own at any time, and ours depend on them.
    process.on('removeListener', updateSignalListeners);
    process.on('newListener', onNewListener);
  } else if (wanted === 'nothing') {
    process.off('exit', onExit);
    process.off('removeListener', updateSignalListeners);
    process.off('newListener', onNewListener);
  }
  listening = wanted;
  updateSignalListeners();
}

function onNewListener(event: string): void {
  const isSignal = SIGNALS.some((signal) => signal === event);
  if (event !== 'exit' && !isSignal) return;
  // Node reports a listener before it adds it.
  queueMicrotask(() => {
    if (listening !== 'nothing' && hasLaterExitListener()) {
      // Listeners run in the order of their addition, so this moves ours to the end.
      process.off('exit', onExit);
      process.on('exit', onExit);
    }
    updateSignalListeners();
  });
}

/** Listens only while nobody else does: some libraries end the process only if they are the last listener. */
function updateSignalListeners(): void {
  for (const signal of SIGNALS) {
    const listeners = process.listeners(signal);
    const isWanted = listening === 'exitAndSignals' && !listeners.some(isForeign);
    const isPresent = listeners.includes(onSignal);
    if (isWanted && !isPresent) process.on(signal, onSignal);
    else if (!isWanted && isPresent) process.off(signal, onSignal);
  }
}

/** Whether one of the program's own `exit` listeners runs after ours. */
function hasLaterExitListener(): boolean {
  const listeners = process.listeners('exit');
  const ours = listeners.indexOf(onExit);
  return listeners.slice(ours).some(isForeign);
}

function markAsOurs<T extends object>(listener: T): T {
  return Object.assign(listener, { [OURS]: true });
}

function isForeign(listener: object): boolean {
  return !(OURS in listener);
}

/** The program's own `exit` listeners may still work under a lock. If one has yet to run, the locks stay. */
const onExit = markAsOurs((): void => {
  if (!hasLaterExitListener()) endAll();
});

/** Frees the locks, and then lets the signal end the process, as it would have without a listener. */
const onSignal = markAsOurs((signal: NodeJS.Signals): void => {
  endAll();
  listenFor('nothing');
  if (process.listenerCount(signal) > 0) return; // Another copy of the package is next.
  process.kill(process.pid, signal);
  process.exit(128 + constants.signals[signal]); // Process 1 of a container survives the signal.
});
