import type { Connection } from './connection';
import { hasCode, isRefusal } from './errors';
import { NEVER, now } from './time';

/** An operator can change the setting while the server runs, so an answer holds only for this long. */
const MAX_INFO_AGE_MS = 60_000;
/** The pause after a question without a reply. */
const INFO_PAUSE_MS = 3000;
/** A backlog needs a fresh answer, because a replica can fail or join at any time. */
const MAX_INFO_AGE_IN_BACKLOG_MS = 3000;

/** Whether a master's replies can wait for a replica. Such a reply holds up all commands on its connection. */
export class Confirmation {
  isOn = false;
  /** Without an answer, neither this nor `isOn` is true. */
  isOff = false;
  /** Whether the master confirms grants with only one replica. It then withholds the replies to releases too. */
  lacksReplica = false;
  private dueAt = 0;
  private dueInBacklogAt = NEVER;

  /** Call this only when commands meet on the connection. A single caller gains nothing from the answer. */
  askIfDue(connection: Connection, isBacklog: boolean, at: number): void {
    const isDue = at >= this.dueAt || (isBacklog && at >= this.dueInBacklogAt);
    if (!isDue) return;
    const reply = connection.sendUncounted(['info', 'redislock']);
    if (!reply) return;
    this.dueAt = now() + MAX_INFO_AGE_MS;
    this.dueInBacklogAt = NEVER;
    reply.then(
      (text) => {
        this.isOn = /^redislock_(one_holder:(?!off\b)|counted_replicas:[1-9])/m.test(String(text));
        this.isOff = !this.isOn;
        this.lacksReplica = /^redislock_one_holder:only one replica/m.test(String(text));
        this.dueInBacklogAt = now() + MAX_INFO_AGE_IN_BACKLOG_MS;
      },
      (error: unknown) => {
        // Each denial would be one more entry in the server's ACL log.
        if (hasCode(error, 'NOPERM')) this.dueAt = NEVER;
        else if (!isRefusal(error)) this.dueAt = now() + INFO_PAUSE_MS;
      },
    );
  }
}
