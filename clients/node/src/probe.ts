// Checks that the user's own client sees the first lock. The package's connections copy only the client's options, so
// they miss a SELECT, or code that renames keys.

import type { Command, OwnClient } from './drivers/driver';
import { LockError } from './errors';
import type { Lease } from './lease';
import type { Lane } from './master';
import { ignore, within } from './time';

/** The time for each reply. */
const MAX_PROBE_MS = 1000;
/** A caller spends at most this part of its lease on the probe. */
const PART_OF_LEASE = 0.1;
const LANE: Lane = { kind: 'guard', topic: 'probe' };

const runIdIn = (info: unknown) => /^run_id:(\w+)/m.exec(String(info))?.[1];

/** Returns whether it is proven that the client does not see the lock. An error proves nothing. */
async function missesLock(client: OwnClient, { request, keys: [key], token }: Lease): Promise<boolean> {
  const { router, slot } = request;
  const { prefix, dataPrefix = prefix, sentinels } = router.driver;
  const inTime = <T>(reply: Promise<T>) => within(Math.min(MAX_PROBE_MS, request.firstLease * PART_OF_LEASE), reply);
  const send = (...command: Command) => inTime(router.call(slot, LANE, (master, asking) => master.send(command, asking, LANE)));
  const seesNoKey = async () => String(await inTime(client.setExpired(key.slice(dataPrefix.length)))) === 'OK';

  if (!(await seesNoKey())) return false;
  if (sentinels) {
    // The client can be on a deposed master. It may also have left that master since the first SET.
    const [theirs, ours] = await Promise.all([inTime(client.serverInfo()), send('info', 'server')]);
    if (runIdIn(theirs) !== runIdIn(ours) || !(await seesNoKey())) return false;
  }
  // The key is also missing if the lock was lost meanwhile.
  return Number(await send('LOCK.FENCE', key, String(token))) === 1;
}

/** The probes of one `Locks`. Only a proven mismatch leads to another one. */
export class Probe {
  /** All callers that are granted during a probe share it. */
  private verdict?: Promise<boolean>;

  /** The client is missing once no probe is needed. */
  constructor(private client: OwnClient | undefined) {}

  /** Passes the lease on, or releases it and throws. */
  after(granted: Promise<Lease>): Promise<Lease> {
    return this.client ? granted.then((lease) => this.check(lease)) : granted;
  }

  private async check(lease: Lease): Promise<Lease> {
    if (!this.client) return lease;
    const { alarm, firstLease } = lease.request;
    this.verdict ??= this.run(this.client, lease);
    const isMissed = await within(firstLease * PART_OF_LEASE, this.verdict, alarm).catch(ignore);
    // A loss reaches the caller through the hold, as it does without a probe.
    const isCancelled = alarm.aborted && !lease.currentLoss();
    if (!isMissed && !isCancelled) return lease;
    await lease.withdraw().catch(ignore);
    if (!isMissed) alarm.throwIfAborted();
    throw new LockError(
      `your client does not see the lock ${lease.keys[0]}, so it uses another server, database or key name than its ` +
        'options say: name the database once, in the URL or the options, without SELECT, and rename keys only with a fixed keyPrefix',
    );
  }

  private async run(client: OwnClient, lease: Lease): Promise<boolean> {
    const isMissed = await missesLock(client, lease).catch(() => false);
    this.verdict = undefined;
    if (!isMissed) this.client = undefined;
    return isMissed;
  }
}
