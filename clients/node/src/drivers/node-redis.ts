import type { EventEmitter } from 'node:events';
import { type Address, anyOf, type Command, type Connection, type Driver } from './driver';

// The parts of node-redis that are used here. Its own types would make users of ioredis install it.
interface Base extends EventEmitter {
  isOpen: boolean;
  _keyPrefix?: string | Buffer;
}

interface Single extends Base {
  options?: Pick<Address, 'username' | 'password'> & { database?: number; socket?: { tls?: boolean } };
  duplicate(options: object): Single;
  connect(): Promise<unknown>;
  destroy(): void;
  sendCommand(command: Command): Promise<unknown>;
  subscribe(channel: string, onMessage: (text: string) => void): Promise<unknown>;
}

interface Cluster extends Base {
  masters: { client?: Single }[];
  sendCommand(key: string, readonly: false, command: Command): Promise<unknown>;
}

interface Sentinel extends Base {
  getMasterNode: unknown;
  /** The only way to the options of the master's connection. */
  _execute<T>(readonly: false, use: (master: Single) => Promise<T>): Promise<T>;
}

export type NodeRedis = Single | Cluster | Sentinel;

function addressOf({ options }: Single): Address {
  const { socket, username, password, database: db } = options ?? {};
  return { socket: { port: 6379, ...socket, reconnectStrategy: false }, tls: !!socket?.tls, username, password, db };
}

function connectionLike(client: Single): Connection {
  const socket = { ...client.options?.socket, reconnectStrategy: false, socketTimeout: undefined };
  const copy = client.duplicate({ socket, clientSideCache: undefined, commandOptions: {} });
  return {
    open: (onBreak) => copy.on('error', onBreak).connect(),
    send: (command) => copy.sendCommand(command),
    subscribe: (channel, onMessage) => copy.subscribe(channel, onMessage),
    close() {
      if (copy.isOpen) copy.destroy();
    },
  };
}

const mastersOf = (cluster: Cluster): Single[] => cluster.masters.flatMap((master) => master.client ?? []);

export function nodeRedisDriver(client: NodeRedis): Driver {
  let masters: Single[] = [];
  return {
    cluster: 'masters' in client,
    prefix: String(client._keyPrefix ?? ''),
    isClosed: () => !client.isOpen,
    onChange(callback) {
      for (const event of ['end', 'disconnect', 'terminated']) client.on(event, callback);
      client.on('topology-change', ({ type }: { type: string }) => type === 'MASTER_CHANGE' && callback());
    },
    addresses: () => masters.map(addressOf),
    async send(key, command) {
      const cluster = client as Cluster;
      const reply = await cluster.sendCommand(key, false, command);
      masters = mastersOf(cluster);
      return reply;
    },
    async duplicate() {
      if ('masters' in client) return connectionLike(anyOf(mastersOf(client)));
      const master = 'getMasterNode' in client ? await client._execute(false, (one) => Promise.resolve(one)) : client;
      masters = [master];
      return connectionLike(master);
    },
  };
}
