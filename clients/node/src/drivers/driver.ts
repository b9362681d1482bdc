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

/** A connection to one server. It never reconnects, and never repeats a command. */
export interface Connection {
  open(onBreak: (error: unknown) => void): Promise<unknown>;
  send(command: Command): Promise<unknown>;
  subscribe(channel: string, onMessage: (text: string) => void): Promise<unknown>;
  close(): void;
}

/** What the package needs from the user's client. */
export interface Driver {
  readonly cluster: boolean;
  readonly prefix: string;
  isClosed(): boolean;
  /** Calls back when the client closes, or moves to another master. */
  onChange(callback: () => void): void;
  /** Sends a command with the user's client to the server of a cluster that has the key. Adds no prefix. */
  send(key: string, command: Command): Promise<unknown>;
  /** Prepares a connection to the master, or to any master of a cluster. */
  duplicate(): Promise<Connection>;
  /** The masters that were last in use. They stay known after the client has closed. */
  addresses(): Address[];
}

export function anyOf<T>(servers: T[]): T {
  const server = servers[Math.floor(Math.random() * servers.length)];
  if (!server) throw new Error('no server of the cluster is known');
  return server;
}
