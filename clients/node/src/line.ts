import { Bell, ignore } from './time';

/** A guard or a commit, from its call to its outcome. */
export interface Turn {
  /** Rises with each call. */
  readonly number: number;
  /** Whether no other command of the hold may be under way at the same time. */
  travelsAlone: boolean;
}

interface Waiter {
  turn: Turn;
  admit: () => void;
  /** Where its command will go, if that is known. */
  master?: string;
  /** Whether it travels alone only until an earlier repeat has worked. */
  mayResume?: boolean;
}

/**
 * Keeps the guards and commits of one hold in the order of their calls. Guards share a connection, so they need not wait
 * for each other. A commit uses another connection, and a repeat could be overtaken. So those two travel alone.
 * Guards for another master, as after a redirection, wait until the earlier ones have returned.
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
  /** Whether a turn is looking for its master, which can take a lookup. Later turns must not pass it. */
  isRouting = false;
  /** Where the commands that are under way were sent. */
  private master: string | undefined;
  private running = 0;
  private isRunningAlone = false;
  /** Whether nobody is admitted until the next microtask, because turns have just been admitted or put back. */
  private isWaking = false;
  /** In the order of their numbers. */
  private readonly waiting: Waiter[] = [];
  private onEmpty = ignore;

  get isEmpty(): boolean {
    return this.running === 0 && this.waiting.length === 0;
  }

  /** Returns nothing if the turn may go at once. Its command then leaves before the caller goes on. */
  enter(turn: Turn): Promise<void> | undefined {
    this.last = turn;
    if (this.waiting.length > 0 || this.isWaking || !this.hasRoomFor(turn)) {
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

  endRouting(): void {
    this.isRouting = false;
    this.advance();
  }

  /** Lets the turn wait until its command can go to this master. */
  awaitWayTo(turn: Turn, master: string): Promise<void> {
    return new Promise((admit) => this.putBack({ turn, admit, master }));
  }

  /** Lets a turn whose try has failed wait until it is first. */
  awaitRepeat(turn: Turn, mayResume: boolean): Promise<void> {
    turn.travelsAlone = true;
    return new Promise((admit) => this.putBack({ turn, admit, mayResume }));
  }

  /** A repeat has worked, so the others can travel together again. */
  resume(): void {
    for (const { turn, mayResume } of this.waiting) if (mayResume) turn.travelsAlone = false;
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

  private putBack(waiter: Waiter): void {
    this.running--;
    // Replies come in order, so the place is mostly at the end.
    let place = this.waiting.length;
    while ((this.waiting[place - 1]?.turn.number ?? 0) > waiter.turn.number) place--;
    this.waiting.splice(place, 0, waiter);
    this.advanceSoon();
  }

  private hasRoomFor(turn: Turn, master?: string): boolean {
    if (this.isRouting) return false;
    if (this.running === 0) return true;
    return !this.isRunningAlone && !turn.travelsAlone && (master === undefined || master === this.master);
  }

  private start(turn: Turn, master?: string): void {
    if (this.running === 0) this.master = master;
    this.running++;
    this.isRunningAlone = turn.travelsAlone;
  }

  /** Promises go on in the order of their admissions only if each already has its continuation. */
  private advanceSoon(): void {
    if (this.isWaking) return;
    this.isWaking = true;
    void Promise.resolve().then(() => {
      this.isWaking = false;
      this.advance();
    });
  }

  private advance(): void {
    if (this.isWaking) return;
    const before = this.running;
    for (let [next] = this.waiting; next && this.hasRoomFor(next.turn, next.master); [next] = this.waiting) {
      this.waiting.shift();
      this.start(next.turn, next.master);
      next.admit();
      if (next.master === undefined) break; // It may need a lookup, which the next turn must not pass.
    }
    if (this.running > before) this.advanceSoon();
  }
}
