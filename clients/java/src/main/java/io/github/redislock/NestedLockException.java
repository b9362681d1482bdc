package io.github.redislock;

import org.jspecify.annotations.Nullable;

/**
 * An enclosing lock holds the key, so the request could never succeed. The enclosing lock stays held.
 *
 * <pre>{@code
 * FencedReadWriteLock prices = locks.readWriteLock("prices");
 * prices.readLock().lock();
 * try {
 *     prices.writeLock().lock();
 * } catch (NestedLockException e) {
 *     System.err.println("A reader cannot become a writer.");
 * } finally {
 *     prices.readLock().unlock();
 * }
 * }</pre>
 */
public final class NestedLockException extends LockException {
    private static final long serialVersionUID = 1;

    NestedLockException(String message, @Nullable Throwable cause) {
        super(message, cause);
    }
}
