import type { Connection } from './connection';
import { now } from './time';

/** The limit for one `Locks`, over all masters and keys. */
const MAX_BLOCKERS = 8;
/** The server may be at maxclients, so no new connection follows a refused one for this long. */
const BLOCKER_PAUSE_MS = 5000;

/** The connections to one master that carry blocked requests, one at a time, and nothing else. */
export class Blockers {
  private readonly connections = new Set<Connection>();
  /** A server at maxclients can accept a connection before it ends it. So only a reply shows that there was room. */
  private readonly unproven = new Set<Connection>();
  /** No connection opens before this time. */
  private nextOpening = 0;

  /** `ofAllMasters` has the blockers of the whole `Locks`. */
  constructor(private readonly ofAllMasters: Set<Connection>, private readonly open: () => Connection) {}

  has(connection: Connection): boolean {
    return this.connections.has(connection);
  }

  /** Returns a free connection, or else one that is opening, or nothing if no further one may open. */
  find(): Connection | undefined {
    let opening: Connection | undefined;
    for (const connection of this.connections) {
      if (!connection.isOpen) opening = connection;
      else if (connection.pending === 0) return connection;
    }
    return opening ?? this.add();
  }

  /** An opening that was set aside has stayed in the list, so that it counts for the limit. */
  adopt(): boolean {
    return true;
  }

  onReply(connection: Connection): void {
    this.unproven.delete(connection);
  }

  onClose(connection: Connection): void {
    const wasRefused = connection.hasFailed && this.unproven.has(connection);
    if (wasRefused) this.nextOpening = now() + BLOCKER_PAUSE_MS;
    this.unproven.delete(connection);
    this.connections.delete(connection);
    this.ofAllMasters.delete(connection);
  }

  close(): void {
    for (const connection of this.connections) connection.close();
  }

  private add(): Connection | undefined {
    if (this.ofAllMasters.size >= MAX_BLOCKERS || now() < this.nextOpening) return undefined;
    const connection = this.open();
    this.connections.add(connection);
    this.unproven.add(connection);
    this.ofAllMasters.add(connection);
    return connection;
  }
}
