import type { Batch, Connection } from './connection';
import type { Command } from './drivers/driver';
import type { Followers, Lane } from './master';
import { now } from './time';

/**
 * The way of an ordinary request to the server.
 *
 * This must stay a class. In a crowd, V8 can decide to put all objects of a literal into the old generation. Each would
 * then keep its whole request in memory until a full garbage collection.
 */
export class Trip implements Lane {
  readonly kind = 'request';
  /** When the request was made, or else the end of that turn if no connection was ready. */
  asked = now();
  /** When a connection has carried the request. Its lease cannot have begun earlier. */
  sentAt = this.asked;
  connection?: Connection;
  batch?: Batch;
  isAwaited = true;

  constructor(
    readonly topic: string,
    readonly isUrgent: boolean,
    readonly followers: Followers | undefined,
    readonly onSilentOpening: () => void,
  ) {}

  /** Whether the request was sent, and is still awaited. */
  get isUnderWay(): boolean {
    return this.isAwaited && this.connection !== undefined;
  }

  beforeSending(_: Command, connection: Connection): void {
    if (!this.isAwaited) throw new Error('the request was withdrawn');
    this.sentAt = now();
    this.connection = connection;
    this.batch = connection.batch;
  }
}
