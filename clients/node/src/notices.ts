import type { Driver } from './drivers/driver';
import { textOf } from './errors';
import { Line } from './line';
import { uniqueName } from './owner';
import type { Bell } from './time';

const RECONNECT_MS = 25;

/** The one subscription on which all requests of a client hear of grants and losses. */
export class Notices {
  readonly channel = uniqueName('grants');
  listening = false;
  refused = false;
  private readonly bells = new Map<string, Set<Bell>>();
  private line?: Line;

  constructor(private readonly driver: Driver) {}

  /** Rings the bell whenever the owner should ask the server again. Returns a function that ends this. */
  join(owner: string, bell: Bell): () => void {
    const bells = this.bells.get(owner) ?? new Set();
    this.bells.set(owner, bells.add(bell));
    this.subscribe();
    return () => {
      if (bells.delete(bell) && bells.size === 0) this.bells.delete(owner);
    };
  }

  reconnect(): void {
    this.line?.close();
  }

  wakeAll(): void {
    for (const owner of this.bells.keys()) this.wake(owner);
  }

  private wake(owner: string): void {
    for (const bell of this.bells.get(owner) ?? []) bell.ring();
  }

  private subscribe(): void {
    if (this.line || this.refused || this.bells.size === 0 || this.driver.isClosed()) return;
    const line = (this.line = new Line(this.driver, () => {
      this.line = undefined;
      this.listening = false;
      setTimeout(() => this.subscribe(), RECONNECT_MS).unref();
    }));
    line.use((connection) => connection.subscribe(this.channel, (owner) => this.wake(owner))).then(
      () => {
        this.listening = this.line === line;
        this.wakeAll(); // They may have missed a message.
      },
      (error) => {
        this.refused ||= /^(NOPERM|ERR unknown command) /.test(textOf(error));
        line.close();
      },
    );
  }
}
