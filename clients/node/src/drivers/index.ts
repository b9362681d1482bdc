import type { Driver } from './driver';
import { type IoRedis, ioredisDriver } from './ioredis';
import { type NodeRedis, nodeRedisDriver } from './node-redis';

/** A client of ioredis or node-redis: for one server, for Sentinel or for a cluster. */
export interface RedisClient {
  duplicate(): unknown;
  sendCommand(...args: never[]): unknown;
}

export function driverOf(client: RedisClient): Driver {
  if (typeof client?.duplicate === 'function') {
    if ('status' in client) return ioredisDriver(client as unknown as IoRedis);
    if ('isOpen' in client) return nodeRedisDriver(client as unknown as NodeRedis);
  }
  throw new TypeError('Locks needs one client of ioredis or node-redis, and not an array, a pool or a promise');
}
