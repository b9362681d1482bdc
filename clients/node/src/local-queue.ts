/** Each waiter on the server repeats its request, so a longer queue there would slow the lock down. */
const POSITIONS = 64;

/** A caller is the function that lets it ask the server. */
type Caller = () => void;

/** Lets only the first callers of each lock ask the server. The others wait here, in order. */
export class LocalQueue {
  private readonly locks = new Map<string, { asking: Set<Caller>; waiting: Set<Caller> }>();

  /** Calls `admit` when the caller may ask, perhaps at once. Returns the function with which the caller leaves, once. */
  join(keys: readonly string[], limit: number, admit: Caller): () => void {
    // One round trip must be able to fill a large limit.
    const width = Math.max(POSITIONS, limit);
    const name = `${width} ${JSON.stringify(keys)}`;
    const lock = this.locks.get(name) ?? { asking: new Set(), waiting: new Set() };
    const admitNext = () => {
      const [next] = lock.waiting;
      if (!next || lock.asking.size === width) return;
      lock.waiting.delete(next);
      lock.asking.add(next);
      next();
    };
    this.locks.set(name, lock);
    lock.waiting.add(admit);
    admitNext();
    return () => {
      lock.waiting.delete(admit);
      lock.asking.delete(admit);
      admitNext();
      if (lock.asking.size === 0) this.locks.delete(name);
    };
  }
}
