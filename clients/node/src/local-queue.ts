import type { KeyList } from './options';

/** Each waiter on the server repeats its request, so a longer queue there would slow the lock down. */
const MAX_POSITIONS = 64;

/** A caller is the function that lets it ask the server. */
type Caller = () => void;

/** The callers of one list of keys. */
class Crowd {
  asking = 0;
  /** Most locks never have such callers, so the first one makes the set. */
  waiting?: Set<Caller>;
  /** They ask beside the others, because short waits would run out soon after the local queue. */
  newcomers = 0;
  /** Whether the latest caller to stop asking has given up. */
  hasGivenUp = false;
}

/** Most crowds are named by their key, which is cheap. Only the other names begin with a bracket. */
function nameOf(keys: KeyList, width: number): string {
  const isPlain = keys.length === 1 && width === MAX_POSITIONS && !keys[0].startsWith('[');
  return isPlain ? keys[0] : JSON.stringify([width, ...keys]);
}

/** Lets only the first callers of each lock ask the server. The others wait here, in order. */
export class LocalQueue {
  private readonly crowds = new Map<string, Crowd>();

  /** Calls `admit` when the caller may ask, perhaps at once. Returns the function with which the caller leaves, once. */
  join(keys: KeyList, limit: number, admit: Caller): (isGranted: boolean) => void {
    // One round trip must be able to fill a large limit.
    const width = Math.max(MAX_POSITIONS, limit);
    const name = nameOf(keys, width);
    const crowd = this.crowds.get(name) ?? new Crowd();
    if (crowd.asking < width) {
      this.crowds.set(name, crowd);
      crowd.asking++;
      admit();
    } else if (crowd.hasGivenUp && crowd.newcomers < width) {
      crowd.newcomers++;
      admit();
      return () => crowd.newcomers--;
    } else {
      crowd.waiting ??= new Set();
      crowd.waiting.add(admit);
    }
    return (isGranted) => {
      const wasWaiting = crowd.waiting?.delete(admit);
      if (!wasWaiting) this.stopAsking(name, crowd, isGranted);
    };
  }

  /** Passes the position of a caller to the next one. */
  private stopAsking(name: string, crowd: Crowd, isGranted: boolean): void {
    crowd.hasGivenUp = !isGranted;
    const next = crowd.waiting?.values().next().value;
    if (next) {
      crowd.waiting?.delete(next);
      next();
      return;
    }
    crowd.asking--;
    if (crowd.asking === 0) this.crowds.delete(name);
  }
}
