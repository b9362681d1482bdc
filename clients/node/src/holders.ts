import type { LostError } from './errors';
import type { Line } from './line';
import type { Owner } from './owner';
import { IndexedRoster, type Place } from './roster';

/** The package remembers this many holds after their end. In an outage, a guard for one of them fails at once. */
const MAX_ENDED_HOLDS = 1024;

/** What a guard or a commit needs of its lease. */
export interface Holder {
  readonly token: number;
  readonly keys: readonly [string, ...string[]];
  /** When and where the latest extension that has worked was sent. */
  readonly extended?: { asked: number; master: string } | undefined;
  readonly owner: Owner;
  /** The first guard or commit makes it. */
  line?: Line | undefined;
  readonly isReleased: boolean;
  /** Checks the deadline too. */
  currentLoss(): LostError | undefined;
  /** Whether the work has been told to stop. */
  isAborted(): boolean;
  extendNow(): void;
  /** The server has refused the token. */
  onStale(): void;
}

/** It is a class for the same reason as `Trip`. */
class EndedHold {
  constructor(readonly token: number, readonly keys: Holder['keys']) {}
}

/** Finds the hold that a caller names by a key and a token. Two keys can have the same token. */
export class Holders {
  private readonly byToken = new IndexedRoster<number, Holder>(({ token }) => token);
  /** A ring. */
  private readonly ended: EndedHold[] = [];
  private endedCount = 0;
  /** The lines of the tokens that no holder has, while they are not empty. */
  readonly otherLines = new Map<string, Line>();

  add(holder: Holder): Place<Holder> {
    return this.byToken.add(holder);
  }

  delete({ token, keys }: Holder, place: Place<Holder>): void {
    this.byToken.delete(place);
    this.ended[this.endedCount++ % MAX_ENDED_HOLDS] = new EndedHold(token, keys);
  }

  find(key: string, token: number): Holder | undefined {
    return this.byToken.find(token).find(({ keys }) => keys.includes(key));
  }

  /** Tells a recent hold of this `Locks` from a hold of another process. */
  hasEnded(key: string, token: number): boolean {
    return this.ended.some((hold) => hold.token === token && hold.keys.includes(key));
  }
}
