// Finds the driver for the user's client. It goes by the client's properties, because neither library is a dependency.

import type { Driver } from './driver';
import { type IoRedis, ioredisDriver } from './ioredis';
import { type NodeRedis, nodeRedisDriver } from './node-redis';

/** A client of ioredis or node-redis: for one server, for Sentinel or for a cluster. */
export interface RedisClient {
  duplicate(): unknown;
  sendCommand(...args: never[]): unknown;
}

const FOR_TESTS = 'In unit tests, use MemoryLocks instead of a mock of Redis';

/** All `Locks` of a client share its driver, so that the client gets its listeners only once. */
const drivers = new WeakMap<RedisClient, Driver>();

export function driverOf(client: RedisClient): Driver {
  const driver = drivers.get(client) ?? newDriver(client);
  drivers.set(client, driver);
  return driver;
}

function newDriver(client: RedisClient): Driver {
  if (typeof client?.duplicate === 'function') {
    if ('status' in client && 'isCluster' in client) return ioredisDriver(client as unknown as IoRedis);
    if ('_mgr' in client) {
      throw new TypeError(
        'a multi-database client switches between independent servers, so a lock could get two holders: ' +
          'pass a client from createClient, createCluster or createSentinel',
      );
    }
    if ('isOpen' in client && 'destroy' in client) return nodeRedisDriver(client as unknown as NodeRedis);
    const isOlderVersion = 'status' in client || 'isOpen' in client;
    if (isOlderVersion) {
      throw new TypeError(`Locks needs ioredis 5.5, node-redis 5 or newer. ${FOR_TESTS}`);
    }
  }
  if (typeof client === 'object' && client !== null && 'getMasterNode' in client) {
    throw new TypeError('with Sentinel, Locks needs version 6 or newer of node-redis');
  }
  throw new TypeError(
    `Locks needs one client of ioredis or node-redis, and not an array, a pool or a promise. ${FOR_TESTS}`,
  );
}
