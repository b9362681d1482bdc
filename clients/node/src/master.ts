import type { Address, Command, Connection } from './drivers/driver';
import { isOutdated } from './errors';
import { Line } from './line';
import type { Link } from './link';
import { Notices } from './notices';
import { Pool } from './pool';
import { ignore, now } from './time';

/** A younger connection is not replaced, so that a lasting error causes no flood of connections. */
const YOUNG_MS = 250;
/** The connections close after this time without a lock. */
const UNUSED_MS = 60_000;

/** Chooses the connection of a command. Without it, the command stays in order with releases and guarded commands. */
export type Lane = [pool: 'requests' | 'extensions', topic: string];

/**
 * The package's connections to one master. The user's connection may be blocked, and it reconnects too slowly to
 * notice a restart at once. Outside a cluster, each new connection looks for the current master.
 */
export class Master {
  readonly notices: Notices;
  /** Where the latest connection went. It stays known after the client has closed. */
  endpoint?: Address;
  /** Whether another server may have taken over. */
  isSuspect = false;
  private usedAt = now();
  private readonly lines = new Set<Line>();
  private readonly pools = { requests: new Pool(() => this.open()), extensions: new Pool(() => this.open()) };

  constructor(readonly address: string, private readonly link: Link) {
    this.notices = new Notices(address, link.audience, () => (link.isClosed() ? undefined : this.open()));
  }

  send(command: Command, asking: boolean, lane?: Lane): Promise<unknown> {
    this.usedAt = now();
    const request = (connection: Connection) => {
      if (asking) connection.send(['asking']).catch(ignore);
      return connection.send(command);
    };
    return this.use(lane ? this.pools[lane[0]].lineFor(lane[1]) : this.pools.requests.first(), request, lane?.[1]);
  }

  /** Opens what a hold or a wait needs next. A short lease leaves no time to connect for its first extension. */
  prepare(): void {
    if (this.link.isClosed()) return;
    this.notices.listen();
    this.pools.extensions.first();
  }

  /** Replaces the connections, because they may lead to a former master. */
  reconnect(minimumAge = 0): void {
    for (const line of [...this.lines]) if (now() - line.since >= minimumAge) line.retire();
  }

  close(): void {
    for (const line of [...this.lines]) line.close();
  }

  /** The line has been unused for SILENCE_MS. It is checked next, unless this call ends it. */
  onIdle(line: Line): void {
    const isUnused = now() - this.usedAt > UNUSED_MS && this.link.audience.at(this.address).length === 0;
    if (isUnused || this.link.isClosed()) this.link.onUnused(this);
    else if (Object.values(this.pools).some(({ lines }) => lines.indexOf(line) > 0)) line.retire();
  }

  /** The line takes no more commands. */
  onEnd(line: Line, hasFailed: boolean): void {
    this.isSuspect ||= hasFailed;
    for (const pool of Object.values(this.pools)) pool.remove(line);
    if (line === this.notices.line) this.notices.onEnd();
    else if (hasFailed && line.isOpen) this.notices.line?.close();
  }

  onClose(line: Line): void {
    this.lines.delete(line);
  }

  private use(line: Line, request: (connection: Connection) => Promise<unknown>, topic?: string): Promise<unknown> {
    const onReply = (reply: unknown) => {
      this.isSuspect = false;
      return reply;
    };
    return line.use(request, topic).then(onReply, (error: unknown) => {
      // The server may refuse further connections. A command that was never sent can use one that is open.
      const other = !line.isOpen && this.pools.requests.lines.find(({ isOpen }) => isOpen);
      if (other) return this.use(other, request, topic);
      if (isOutdated(error)) {
        this.isSuspect = true;
        if (!this.link.driver.cluster) this.reconnect(YOUNG_MS);
      }
      throw error;
    });
  }

  private open(): Line {
    const connection = this.link.driver.duplicate(this.address);
    const line = new Line(connection, this);
    this.lines.add(line);
    line.opened.then(async () => (this.endpoint = (await connection).endpoint?.())).catch(ignore);
    return line;
  }
}
