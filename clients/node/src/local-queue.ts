/** Each waiter on the server repeats its request, so a longer queue there would slow the lock down. */
const POSITIONS = 64;

/** A caller is the function that lets it ask the server. */
type Caller = () => void;

/** The callers of one list of keys. */
class Crowd {
  readonly asking = new Set<Caller>();
  readonly waiting = new Set<Caller>();
  /** They ask beside the others, because short waits would run out soon after the local queue. */
  readonly newcomers = new Set<Caller>();
  /** Whether the latest caller to leave `asking` has given up. */
  hasGivenUp = false;
}

/** Lets only the first callers of each lock ask the server. The others wait here, in order. */
export class LocalQueue {
  private readonly crowds = new Map<string, Crowd>();

  /** Calls `admit` when the caller may ask, perhaps at once. Returns the function with which the caller leaves, once. */
  join(keys: readonly string[], limit: number, admit: Caller): (isGranted: boolean) => void {
    // One round trip must be able to fill a large limit.
    const width = Math.max(POSITIONS, limit);
    const name = `${width} ${JSON.stringify(keys)}`;
    const crowd = this.crowds.get(name) ?? new Crowd();
    if (crowd.hasGivenUp && crowd.asking.size === width && crowd.newcomers.size < width) {
      crowd.newcomers.add(admit);
      admit();
      return () => crowd.newcomers.delete(admit);
    }
    const admitNext = () => {
      const [next] = crowd.waiting;
      if (!next || crowd.asking.size === width) return;
      crowd.waiting.delete(next);
      crowd.asking.add(next);
      next();
    };
    this.crowds.set(name, crowd);
    crowd.waiting.add(admit);
    admitNext();
    return (isGranted) => {
      crowd.waiting.delete(admit);
      if (crowd.asking.delete(admit)) crowd.hasGivenUp = !isGranted;
      admitNext();
      if (crowd.asking.size === 0) this.crowds.delete(name);
    };
  }
}
