import type { Connection, Driver } from './drivers/driver';
import { hasCode, isRefusal } from './errors';
import { within } from './time';

/** A connection that is silent for this long counts as dead. */
export const SILENCE_MS = 3000;

/** One of the package's own connections, from its opening to its first failure. */
export class Line {
  private readonly end = new AbortController();
  private readonly opened: Promise<Connection>;
  private connection?: Connection;

  constructor(driver: Driver, private readonly onEnd: () => void) {
    this.opened = within(SILENCE_MS, this.open(driver), this.end.signal);
    this.opened.catch(this.close);
  }

  async use<T>(request: (connection: Connection) => Promise<T>): Promise<T> {
    try {
      return await within(SILENCE_MS, request(await this.opened));
    } catch (error) {
      // A new connection may find the new master.
      if (!isRefusal(error) || hasCode(error, 'READONLY')) this.close(error);
      throw error;
    }
  }

  readonly close = (reason: unknown = new Error('the connection has closed')): void => {
    if (this.end.signal.aborted) return;
    this.end.abort(reason);
    // The client library may be in the middle of reporting an error.
    queueMicrotask(() => this.connection?.close());
    this.onEnd();
  };

  private async open(driver: Driver): Promise<Connection> {
    const connection = await driver.duplicate();
    this.end.signal.throwIfAborted();
    this.connection = connection;
    await connection.open(this.close);
    return connection;
  }
}
