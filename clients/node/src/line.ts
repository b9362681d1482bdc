import type { Connection } from './drivers/driver';
import type { Master } from './master';
import { afterReading, ignore, now, Silence, Timer } from './time';

/** A connection that is silent for this long is checked. If it owes an answer, it counts as dead. */
export const SILENCE_MS = 3000;

/** One of the package's own connections, from its opening to its first failure. */
export class Line {
  readonly since = now();
  readonly opened: Promise<void>;
  isOpen = false;
  /** The number of commands without an answer. */
  pending = 0;
  /** The same number for each topic. */
  readonly topics = new Map<string, number>();
  private connection?: Connection;
  private isRetired = false;
  private failure?: Error;
  private failOpening: (reason: Error) => void = ignore;
  /** A backlog is no silence, so each answer counts, and not the age of a command. */
  private silentSince = this.since;
  private readonly timer = new Timer(() => afterReading(() => this.check())).set(this.since + SILENCE_MS);

  constructor(connection: Promise<Connection>, private readonly master: Master) {
    this.opened = new Promise((resolve, reject) => {
      this.failOpening = reject;
      this.open(connection).then(resolve, this.close);
    });
    this.opened.catch(ignore);
  }

  async use<T>(request: (connection: Connection) => Promise<T>, topic?: string): Promise<T> {
    if (topic !== undefined) this.count(topic, 1);
    if (this.pending++ === 0) this.silentSince = now();
    try {
      if (!this.isOpen) await this.opened;
      return await request(this.connection as Connection);
    } catch (error) {
      throw this.failure ?? error;
    } finally {
      if (topic !== undefined) this.count(topic, -1);
      this.silentSince = now();
      if (--this.pending === 0 && this.isRetired) this.close();
    }
  }

  /** Closes the connection when its commands have their answers. */
  retire(): void {
    this.leave(false);
    if (this.pending === 0) this.close();
  }

  readonly close = (reason?: Error): void => {
    if (this.failure) return;
    this.failure = reason ?? new Error('the connection has closed');
    this.failOpening(this.failure);
    this.timer.stop();
    // The client library may be in the middle of reporting an error.
    queueMicrotask(() => this.connection?.close());
    this.leave(reason !== undefined);
    this.master.onClose(this);
  };

  private count(topic: string, change: number): void {
    const count = (this.topics.get(topic) ?? 0) + change;
    if (count > 0) this.topics.set(topic, count);
    else this.topics.delete(topic);
  }

  private leave(hasFailed: boolean): void {
    if (this.isRetired) return;
    this.isRetired = true;
    this.master.onEnd(this, hasFailed);
  }

  private async open(prepared: Promise<Connection>): Promise<void> {
    const connection = await prepared;
    if (this.failure) return connection.close();
    this.connection = connection;
    await connection.open(this.close);
    this.silentSince = now();
    this.isOpen = true;
  }

  private check(): void {
    if (now() >= this.silentSince + SILENCE_MS) {
      if (this.pending > 0 || !this.isOpen) this.close(new Silence());
      else this.master.onIdle(this);
      if (!this.failure) this.use((connection) => connection.send(['ping'])).catch(ignore);
    }
    if (!this.failure) this.timer.set(this.silentSince + SILENCE_MS);
  }
}
