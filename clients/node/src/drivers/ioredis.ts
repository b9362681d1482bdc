import type { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { type Address, anyOf, type Command, type Driver } from './driver';

/** The parts of ioredis that are used here. Its own types would make users of node-redis install it. */
export interface IoRedis extends EventEmitter {
  status: string;
  isCluster: boolean;
  stream?: Socket;
  options: Pick<Address, 'username' | 'password' | 'db'> & {
    host?: string;
    port?: number;
    path?: string;
    tls?: object;
    keyPrefix?: string;
    sentinels?: unknown[] | null;
    sentinelCommandTimeout?: number;
    enableTLSForSentinelMode?: boolean;
  };
  nodes(role: 'master'): IoRedis[];
  duplicate(options: object): IoRedis;
  connect(): Promise<void>;
  disconnect(): void;
  call(...command: Command): Promise<unknown>;
  sendCommand(command: object): unknown;
  subscribe(channel: string): Promise<unknown>;
}

const SINGLE_USE = {
  lazyConnect: true,
  retryStrategy: null,
  sentinelRetryStrategy: () => null,
  reconnectOnError: null,
  enableReadyCheck: false,
  enableAutoPipelining: false,
  enableOfflineQueue: true,
  disconnectTimeout: 0,
};

/** Without a time limit, ioredis never gets from a frozen sentinel to the next one. */
function sentinelTimeoutOf({ options: { sentinels, sentinelCommandTimeout } }: IoRedis): number | undefined {
  return sentinelCommandTimeout ?? (sentinels && sentinels.length > 1 ? 500 : undefined);
}

function addressOf({ options, stream }: IoRedis): Address {
  const { host, port, path, username, password, db, sentinels } = options;
  const place = sentinels ? { host: stream?.remoteAddress, port: stream?.remotePort } : { host, port, path };
  const tls = sentinels && !options.enableTLSForSentinelMode ? undefined : options.tls;
  return { socket: { ...place, ...tls }, tls: Boolean(tls), username, password, db };
}

/** ioredis does not know the keys of a module's commands, and would send them to a random server of a cluster. */
function routed(client: IoRedis, key: string): IoRedis {
  return Object.assign(Object.create(client) as IoRedis, {
    options: { ...client.options, enableAutoPipelining: false },
    sendCommand: (command: object) => client.sendCommand(Object.assign(command, { getKeys: () => [key] })),
  });
}

export function ioredisDriver(client: IoRedis): Driver {
  const cluster = client.isCluster;
  let addresses: Address[] = [];
  return {
    cluster,
    prefix: String(client.options.keyPrefix ?? ''),
    isClosed: () => client.status === 'end',
    onChange: (callback) => client.on('end', callback),
    addresses: () => addresses,
    async send(key, command) {
      const reply = await routed(client, key).call(...command);
      addresses = client.nodes('master').map(addressOf);
      return reply;
    },
    duplicate() {
      const options = { ...SINGLE_USE, sentinelCommandTimeout: sentinelTimeoutOf(client) };
      const copy = (cluster ? anyOf(client.nodes('master')) : client).duplicate(options);
      return Promise.resolve({
        async open(onBreak) {
          copy.on('error', onBreak).on('end', () => onBreak(new Error('the connection has closed')));
          await copy.connect();
          if (!cluster) addresses = [addressOf(copy)];
        },
        send: (command) => copy.call(...command),
        subscribe: (channel, onMessage) => copy.on('message', (_, text: string) => onMessage(text)).subscribe(channel),
        close: () => copy.disconnect(),
      });
    },
  };
}
