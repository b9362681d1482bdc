import type { Claim } from './claim';

/** All waits and holds of one `Locks`, and what the server does not offer them. */
export class Audience {
  readonly all = new Set<Claim>();
  /** The user may not use the channels. */
  lacksChannels = false;
  lacksShardChannels = false;
  /** Older modules know NOTIFY only with QUEUE. */
  lacksLossReports = false;
  private readonly byOwner = new Map<string, Set<Claim>>();

  add(claim: Claim): void {
    const { name } = claim.owner;
    this.all.add(claim);
    this.byOwner.set(name, (this.byOwner.get(name) ?? new Set<Claim>()).add(claim));
  }

  delete(claim: Claim): void {
    const claims = this.byOwner.get(claim.owner.name);
    this.all.delete(claim);
    if (claims?.delete(claim) && claims.size === 0) this.byOwner.delete(claim.owner.name);
  }

  at(address: string): Claim[] {
    return [...this.all].filter((claim) => claim.address === address);
  }

  readonly wake = (owner: string): void => {
    for (const claim of this.byOwner.get(owner) ?? []) claim.wake();
  };
}
