/**
 * The adapters for Spring.
 */
@NullMarked
package io.github.redislock.spring;

import org.jspecify.annotations.NullMarked;
