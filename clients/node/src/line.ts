import { Bell, ignore } from './time';

/** A guard or a commit, from its call to its outcome. */
export interface Turn {
  /** Rises with each call. */
  readonly number: number;
  /** Whether no other command of the hold may be under way at the same time. */
  travelsAlone: boolean;
}

/**
 * Keeps the guards and commits of one hold in the order of their calls. Guards share a connection, so they need not wait
 * for each other. A commit uses another connection, and a repeat could be overtaken. So those two travel alone.
 */
export class Line<T extends Turn> {
  /** The pause before a repeat. Only the turn that travels alone uses it. */
  readonly bell = new Bell();
  /** The error of the latest try, if an outage can have caused it. */
  trouble: unknown;
  /** The turns that may have run while an earlier one had no outcome. */
  overtakers: T[] = [];
  /** In the order of their numbers. */
  private readonly running = new Set<T>();
  private readonly waiting: { turn: T; admit: () => void }[] = [];
  private onEmpty = ignore;

  get isEmpty(): boolean {
    return this.running.size === 0 && this.waiting.length === 0;
  }

  /** Returns nothing if the turn may go at once. Its command then leaves before the caller goes on. */
  enter(turn: T): Promise<void> | undefined {
    if (this.waiting.length > 0 || !this.hasRoomFor(turn)) {
      return new Promise((admit) => this.waiting.push({ turn, admit }));
    }
    this.running.add(turn);
  }

  /** Puts a turn whose try has failed back at its place. */
  reenter(turn: T): Promise<void> {
    turn.travelsAlone = true;
    this.running.delete(turn);
    return new Promise((admit) => {
      const later = this.waiting.findIndex((other) => other.turn.number > turn.number);
      this.waiting.splice(later < 0 ? this.waiting.length : later, 0, { turn, admit });
      this.advance();
    });
  }

  leave(turn: T, mayHaveRun: boolean): void {
    this.running.delete(turn);
    const [firstRunning] = this.running;
    const hasOvertaken = [firstRunning, this.waiting[0]?.turn].some((other) => other && other.number < turn.number);
    if (hasOvertaken && mayHaveRun) this.overtakers.push(turn);
    this.advance();
    if (this.isEmpty) this.onEmpty();
  }

  /** Only the release calls this, and only once. */
  emptied(): Promise<void> {
    return new Promise((resolve) => {
      this.onEmpty = resolve;
    });
  }

  private hasRoomFor(turn: T): boolean {
    const [first] = this.running;
    return !first || !(first.travelsAlone || turn.travelsAlone);
  }

  private advance(): void {
    for (let [next] = this.waiting; next && this.hasRoomFor(next.turn); [next] = this.waiting) {
      this.waiting.shift();
      this.running.add(next.turn);
      next.admit();
    }
  }
}
