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
export class Line {
  /** The pause before a repeat. Only the turn that travels alone uses it. */
  readonly bell = new Bell();
  /** The error of the latest try, if an outage can have caused it. */
  trouble: unknown;
  /** The number of the latest call that may have run. */
  lastRun = 0;
  /** The latest call, while the line is not empty. */
  last: Turn | undefined;
  /** Where the commands that are under way were sent. */
  private master: string | undefined;
  private running = 0;
  private isRunningAlone = false;
  /** In the order of their numbers. */
  private readonly waiting: { turn: Turn; admit: () => void }[] = [];
  private onEmpty = ignore;

  get isEmpty(): boolean {
    return this.running === 0 && this.waiting.length === 0;
  }

  /** Returns nothing if the turn may go at once. Its command then leaves before the caller goes on. */
  enter(turn: Turn): Promise<void> | undefined {
    this.last = turn;
    if (this.waiting.length > 0 || !this.hasRoomFor(turn)) {
      return new Promise((admit) => this.waiting.push({ turn, admit }));
    }
    this.start(turn);
  }

  /** Whether the turn's command can go to this master now, and still stays behind the earlier ones. */
  mayFollow(turn: Turn, master: string): boolean {
    const [next] = this.waiting;
    if (next && next.turn.number < turn.number) return false;
    this.master ??= master;
    return master === this.master;
  }

  /** Puts a turn that has left too early, or whose try has failed, back at its place. */
  reenter(turn: Turn): Promise<void> {
    turn.travelsAlone = true;
    this.running--;
    return new Promise((admit) => {
      const later = this.waiting.findIndex((other) => other.turn.number > turn.number);
      this.waiting.splice(later < 0 ? this.waiting.length : later, 0, { turn, admit });
      this.advance();
    });
  }

  leave(): void {
    this.running--;
    this.advance();
    if (!this.isEmpty) return;
    this.last = undefined;
    this.trouble = undefined;
    this.onEmpty();
  }

  /** Only the release calls this, and only once. Later calls no longer find this line. */
  emptied(): Promise<void> {
    return new Promise((resolve) => {
      this.onEmpty = resolve;
    });
  }

  private hasRoomFor(turn: Turn): boolean {
    return this.running === 0 || !(this.isRunningAlone || turn.travelsAlone);
  }

  private start(turn: Turn): void {
    if (this.running === 0) this.master = undefined;
    this.running++;
    this.isRunningAlone = turn.travelsAlone;
  }

  private advance(): void {
    for (let [next] = this.waiting; next && this.hasRoomFor(next.turn); [next] = this.waiting) {
      this.waiting.shift();
      this.start(next.turn);
      next.admit();
    }
  }
}
