/**
 * The code that the package shares with its adapters. It is no part of the public interface, and can change at any time.
 */
@NullMarked
package io.github.redislock.internal;

import org.jspecify.annotations.NullMarked;
