import type { RedisClient } from 'redis-lock-client';

export const LIBRARIES = ['ioredis', 'node-redis'] as const;
export type Library = (typeof LIBRARIES)[number];

export interface Target {
  port: number;
  /** Further sentinels or servers of a cluster. */
  others?: number[];
  kind?: 'cluster' | 'sentinel';
  keyPrefix?: string;
  username?: string;
  password?: string;
  sentinelUsername?: string;
  sentinelPassword?: string;
  db?: number;
  /** The certificate of a server with TLS. */
  ca?: string;
  /** The limit for connecting, and for commands. */
  timeout?: number;
}

export const host = '127.0.0.1';
export function ignore(): void {}

/** Connects with the settings that the README asks for. Loads only that library, so that workers start faster. */
export async function connect(library: Library, target: Target): Promise<{ client: RedisClient; close: () => void }> {
  const { port, others = [], kind, db, ca, timeout, sentinelUsername, sentinelPassword, ...common } = target;
  const login = { username: target.username, password: target.password };
  const nodes = [port, ...others].map((port) => ({ host, port }));
  if (library === 'ioredis') {
    const { Cluster, Redis } = await import('ioredis');
    const sentinelTls = ca && { sentinelTLS: { ca }, enableTLSForSentinelMode: true };
    const sentinels = { sentinels: nodes, name: 'main', sentinelUsername, sentinelPassword, ...sentinelTls };
    const place = kind === 'sentinel' ? sentinels : { host, port };
    const options = { tls: ca ? { ca } : undefined, ...(timeout && { connectTimeout: timeout, commandTimeout: timeout }) };
    const client =
      kind === 'cluster'
        ? new Cluster(nodes, { ...common, enableAutoPipelining: true, redisOptions: { ...options, ...login } })
        : new Redis({ ...place, ...common, ...options, db });
    client.on('error', ignore);
    return { client, close: () => client.disconnect() };
  }
  const { createClient, createCluster, createSentinel } = await import('redis');
  const socket = { connectTimeout: timeout, ...(ca && { ca, tls: true as const }) };
  const limits = { pingInterval: 1000, socket: { socketTimeout: timeout ?? 3000 } };
  const defaults = { ...limits, ...login, socket: { ...limits.socket, ...socket } };
  const commands = timeout ? { commandOptions: { timeout } } : {};
  const rootNodes = nodes.map((socket) => ({ socket }));
  const sentinelClientOptions = { ...defaults, username: sentinelUsername, password: sentinelPassword };
  const sentinels = { sentinelRootNodes: nodes, sentinelClientOptions };
  const client = {
    single: () => createClient({ ...common, ...commands, database: db, socket: { host, port, ...socket } }),
    cluster: () => createCluster({ ...common, rootNodes, defaults, minimizeConnections: true }),
    sentinel: () => createSentinel({ name: 'main', ...sentinels, nodeClientOptions: { ...login, socket } }),
  }[kind ?? 'single']();
  client.on('error', ignore);
  await client.connect();
  return { client, close: () => void (client.isOpen && client.destroy()) };
}
