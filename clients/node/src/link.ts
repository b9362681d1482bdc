import type { Command, Driver } from './drivers/driver';
import { isRefusal, isTemporaryRefusal, textOf } from './errors';
import { Line, SILENCE_MS } from './line';
import { Notices } from './notices';
import { within } from './time';

/**
 * Sends the lock commands of one client. Outside a cluster, they have their own connection: the user's connection may
 * be blocked, and it reconnects too slowly to notice a restart at once.
 */
export class Link {
  readonly notices: Notices;
  private line?: Line;
  private reached = false;
  /** Older modules know NOTIFY only with QUEUE. */
  private reportsLosses = true;

  constructor(readonly driver: Driver) {
    this.notices = new Notices(driver);
    driver.onChange(() => {
      this.line?.close();
      this.notices.reconnect();
      this.notices.wakeAll();
    });
  }

  /** Whether waiters need not poll. In a cluster, one channel cannot report the grants of all slots. */
  get hearsGrants(): boolean {
    return this.notices.listening && !this.notices.refused && !this.driver.cluster;
  }

  /** Whether a repeated request may succeed. If the server has never answered, the address is probably wrong. */
  isTemporary(error: unknown): boolean {
    return isRefusal(error) ? isTemporaryRefusal(error) : this.reached && !this.driver.isClosed();
  }

  /** Returns the reply as a number, with 0 for nil. */
  async send(key: string, command: Command): Promise<number> {
    return Number(await this.call(key, command));
  }

  /** Returns the plain reply. */
  async call(key: string, command: Command): Promise<unknown> {
    if (this.driver.isClosed()) throw new Error('the Redis client is closed');
    try {
      const reply = await this.route(key, command);
      this.reached = true;
      return reply;
    } catch (error) {
      this.reached ||= isRefusal(error);
      throw error;
    }
  }

  /** Adds NOTIFY to the command if the server accepts that. */
  async sendWithNotify(key: string, command: Command, queue: boolean): Promise<number> {
    if (!this.notices.refused && (queue ? !this.driver.cluster : this.reportsLosses)) {
      try {
        return await this.send(key, [...command, 'NOTIFY', this.notices.channel]);
      } catch (error) {
        if (/^NOPERM .*channel of NOTIFY/.test(textOf(error))) this.notices.refused = true;
        else if (/^ERR (syntax error|wrong number)/.test(textOf(error))) this.reportsLosses = false;
        else throw error;
      }
    }
    return this.send(key, command);
  }

  private route(key: string, command: Command): Promise<unknown> {
    if (this.driver.cluster) return within(SILENCE_MS, this.driver.send(key, command));
    this.line ??= new Line(this.driver, () => {
      this.line = undefined;
      this.notices.reconnect(); // It may be connected to a former master.
    });
    return this.line.use((connection) => connection.send(command));
  }
}
