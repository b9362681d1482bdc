import type { Connection } from './connection';
import { afterReading, now } from './time';

const MAX_ASIDE = 32;

/**
 * The silent connections to one server. They are kept, because the server may only be slow, and may have no room for
 * new ones.
 */
export class Aside {
  /** When each connection was set aside. */
  private readonly since = new Map<Connection, number>();

  add(connection: Connection): void {
    if (this.since.size < MAX_ASIDE) this.since.set(connection, now());
    else connection.close();
  }

  delete(connection: Connection): void {
    this.since.delete(connection);
  }

  /** The server has replied to a command from the time `asked`. So the open connections that were silent before are dead. */
  onReply(asked: number): void {
    if (this.since.size === 0) return;
    // Their own replies may have arrived together with this one.
    afterReading(() => {
      for (const [connection, since] of this.since) {
        if (connection.isOpen && since <= asked) connection.close();
      }
    });
  }
}
