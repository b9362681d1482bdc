/**
 * Fair locks with fencing tokens, for Redis and Valkey servers with the module redis-lock. Begin with {@link
 * io.github.redislock.Locks}.
 */
@NullMarked
package io.github.redislock;

import org.jspecify.annotations.NullMarked;
