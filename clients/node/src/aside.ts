import type { Connection } from './connection';
import { afterReading, now } from './time';

const MAX_ASIDE = 32;

/** The silent connections to one server. It may only be slow, and may have no room for others. */
export class Aside {
  private readonly since = new Map<Connection, number>();

  add(connection: Connection): void {
    if (this.since.size < MAX_ASIDE) this.since.set(connection, now());
    else connection.close();
  }

  delete(connection: Connection): void {
    this.since.delete(connection);
  }

  /** The server has replied to a command of this time, so the open connections that were silent before are dead. */
  onReply(asked: number): void {
    if (this.since.size === 0) return;
    afterReading(() => {
      for (const [connection, since] of this.since) if (connection.isOpen && since <= asked) connection.close();
    });
  }
}
