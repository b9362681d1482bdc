export type Command = [name: string, ...args: (string | Buffer)[]];

/** How to reach a server without the client library. */
export interface Address {
  /** The options of `net.connect` or `tls.connect`. */
  socket: object;
  tls: boolean;
  username?: string | null;
  password?: string | null;
  db?: number;
}

/** A connection to one server. It never reconnects, never repeats a command, and does not keep the process alive. */
export interface Connection {
  open(onBreak: (error: Error) => void): Promise<unknown>;
  send(command: Command): Promise<unknown>;
  /** All channels have the same `onMessage`. The connection breaks if the slot of a shard channel moves. */
  subscribe(channel: string, isShard: boolean, onMessage: (text: string) => void): Promise<unknown>;
  endpoint?(): Address;
  close(): void;
}

/** What the user's client knows about a cluster. Servers are named `host:port`. */
export interface Cluster {
  /** Waits until the client knows the slots. */
  discover(): Promise<unknown>;
  ownerOf(slot: number): string | undefined;
  nodes(): string[];
  /** The client's name for the server in a redirection. */
  translate(address: string): string;
}

/** What the package needs from the user's client. */
export interface Driver {
  readonly cluster?: Cluster | undefined;
  readonly prefix: string;
  /** These are called when the client closes, or moves to another master. */
  readonly watchers: Set<() => void>;
  isClosed(): boolean;
  /** Prepares a connection to the master, or to this server of a cluster. */
  duplicate(address: string): Promise<Connection>;
}

export function anyOf<T>(servers: T[]): T | undefined {
  return servers[Math.floor(Math.random() * servers.length)];
}

export function placeOf(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon), port: Number(address.slice(colon + 1)) };
}
