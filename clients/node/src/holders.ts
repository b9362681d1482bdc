/** So many holds are remembered after their end, so that a late guard waits for no server. */
const MAX_ENDED_HOLDS = 1024;

/** What a guard or a commit needs of its lease. */
export interface Holder {
  readonly token: number;
  readonly keys: readonly [string, ...string[]];
  /** When and where the latest extension that has worked was sent. */
  readonly extended?: { asked: number; master: string } | undefined;
  /** Whether a commit may have run, and no guard or commit has worked since. */
  isUnconfirmed: boolean;
  /** Whether a commit has been sent, and has no outcome yet. */
  isCommitting: boolean;
  /** Returns a LostError after the loss or the release. */
  endReason(): Error | undefined;
  /** Whether the work has been told to stop. */
  isAborted(): boolean;
  extendNow(): void;
  /** The server has refused the token. */
  onStale(): void;
}

/** Finds the hold that a caller names by a key and a token. Two keys can have the same token. */
export class Holders {
  private readonly byToken = new Map<number, readonly Holder[]>();
  /** A ring. */
  private readonly ended: Pick<Holder, 'token' | 'keys'>[] = [];
  private endedCount = 0;

  add(holder: Holder): void {
    this.byToken.set(holder.token, [...(this.byToken.get(holder.token) ?? []), holder]);
  }

  delete(holder: Holder): void {
    const { token, keys } = holder;
    const others = this.byToken.get(token)?.filter((other) => other !== holder) ?? [];
    if (others.length > 0) this.byToken.set(token, others);
    else this.byToken.delete(token);
    this.ended[this.endedCount++ % MAX_ENDED_HOLDS] = { token, keys };
  }

  find(key: string, token: number): Holder | undefined {
    return this.byToken.get(token)?.find(({ keys }) => keys.includes(key));
  }

  /** Tells a recent hold of this `Locks` from a hold of another process. */
  hasEnded(key: string, token: number): boolean {
    return this.ended.some((hold) => hold.token === token && hold.keys.includes(key));
  }
}
