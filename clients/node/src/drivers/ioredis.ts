import type { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';
import { type Address, type Cluster, type Command, type Connection, type Driver, placeOf } from './driver';

type Place = { host: string; port: number };

/** The parts of ioredis that are used here. Its own types would make users of node-redis install it. */
export interface IoRedis extends EventEmitter {
  status: string;
  isCluster: boolean;
  stream?: Socket;
  slots: string[][];
  options: Pick<Address, 'username' | 'password' | 'db'> & {
    host?: string;
    port?: number;
    path?: string;
    tls?: object;
    keyPrefix?: string;
    sentinels?: unknown[] | null;
    sentinelCommandTimeout?: number;
    enableTLSForSentinelMode?: boolean;
    natMap?: Record<string, Place> | ((address: string) => Place | null);
  };
  nodes(): IoRedis[];
  duplicate(options: object): IoRedis;
  connect(): Promise<void>;
  disconnect(): void;
  call(...command: Command): Promise<unknown>;
  subscribe(channel: string): Promise<unknown>;
  ssubscribe?(channel: string): Promise<unknown>;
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
  keyPrefix: '',
  readOnly: false,
};

/** A cluster that is disconnecting for this long will not connect again. */
const DISCONNECT_MS = 3000;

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

function connectionLike(client: IoRedis, place?: Place): Connection {
  const copy = client.duplicate({ ...SINGLE_USE, ...place, sentinelCommandTimeout: sentinelTimeoutOf(client) });
  let deliver: (text: string) => void;
  for (const event of ['message', 'smessage']) copy.on(event, (_, text: string) => deliver(text));
  return {
    open(onBreak) {
      for (const event of ['end', 'moved']) copy.on(event, () => onBreak(new Error('the connection has closed')));
      return copy.on('error', onBreak).on('connect', () => copy.stream?.unref()).connect();
    },
    send: (command) => copy.call(...command),
    subscribe(channel, isShard, onMessage) {
      deliver = onMessage;
      if (!isShard) return copy.subscribe(channel);
      return copy.ssubscribe?.(channel) ?? Promise.reject(new Error('ERR unknown command here'));
    },
    endpoint: () => addressOf(copy),
    close: () => copy.disconnect(),
  };
}

const nameOf = ({ host, port }: Partial<Place>): string => `${host}:${port}`;

function clusterOf(client: IoRedis): Cluster {
  return {
    discover: () => client.call('ping'),
    ownerOf: (slot) => client.slots[slot]?.[0],
    nodes: () => client.nodes().map(({ options }) => nameOf(options)),
    translate(address) {
      const { natMap } = client.options;
      const place = typeof natMap === 'function' ? natMap(address) : natMap?.[address];
      return place ? nameOf(place) : address;
    },
  };
}

/** If ioredis 5 is closed while it waits to reconnect, it reports nothing. It just misses its next attempt. */
function watchForAbandon(client: IoRedis, onChange: () => void): () => boolean {
  let timer: NodeJS.Timeout | undefined;
  let isAbandoned = false;
  const expectChange = (ms?: number) => {
    clearTimeout(timer);
    isAbandoned = false;
    if (ms === undefined) return;
    timer = setTimeout(() => {
      isAbandoned = true;
      if (isStuck()) onChange();
    }, ms + 100).unref();
  };
  const isStuck = () => isAbandoned && (client.status === 'reconnecting' || client.status === 'disconnecting');
  client.on('reconnecting', expectChange).on('disconnecting', () => expectChange(DISCONNECT_MS));
  client.on('connecting', () => expectChange());
  return isStuck;
}

export function ioredisDriver(client: IoRedis): Driver {
  const watchers = new Set<() => void>();
  const onChange = () => watchers.forEach((watcher) => watcher());
  const isAbandoned = watchForAbandon(client.on('end', onChange), onChange);
  let model: IoRedis | undefined;
  return {
    cluster: client.isCluster ? clusterOf(client) : undefined,
    prefix: String(client.options.keyPrefix ?? ''),
    watchers,
    isClosed: () => client.status === 'end' || isAbandoned(),
    duplicate(address) {
      if (!client.isCluster) return Promise.resolve(connectionLike(client));
      // The client forgets a server whose connection has closed. The others have the same options.
      const nodes = client.nodes();
      model = nodes.find(({ options }) => nameOf(options) === address) ?? nodes[0] ?? model;
      if (!model || !address) return Promise.reject(new Error('no server of the cluster is known'));
      return Promise.resolve(connectionLike(model, placeOf(address)));
    },
  };
}
