/**
 * The adapter for Redisson.
 */
@NullMarked
package io.github.redislock.redisson;

import org.jspecify.annotations.NullMarked;
