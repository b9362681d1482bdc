package io.github.redislock.redisson;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.github.redislock.DeadlockException;
import io.github.redislock.FencedLock;
import io.github.redislock.LockException;
import io.github.redislock.LockLostException;
import java.lang.reflect.Method;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.redisson.api.RFuture;
import org.redisson.client.RedisException;
import org.redisson.misc.CompletableFutureWrapper;

/** Handles the calls of RLock and RFencedLock, with the exceptions that Redisson throws. */
record LockCalls(String name, FencedLock lock) implements Proxies.Handler {
    @Override
    public @Nullable Object call(Method method, Object[] arguments) throws InterruptedException {
        try {
            return dispatch(method, arguments);
        } catch (LockException e) {
            throw new RedisException(e.getMessage(), e);
        }
    }

    /** A proxy ignores the result of a void method. */
    private @Nullable Object dispatch(Method method, Object[] arguments) throws InterruptedException {
        return switch (method.getName()) {
            case "lock", "lockAndGetToken" -> {
                lock.lock(millis(arguments, 0), MILLISECONDS);
                yield lock.hold().token();
            }
            case "lockInterruptibly" -> {
                lock.lockInterruptibly(millis(arguments, 0), MILLISECONDS);
                yield null;
            }
            case "tryLock" -> tryLock(arguments);
            case "tryLockAndGetToken" -> tryLockAndGetToken(arguments);
            case "unlock" -> {
                unlock();
                yield null;
            }
            case "unlockAsync" -> {
                requireThisThread(method, arguments);
                yield unlockAsync(this::unlock);
            }
            case "isHeldByCurrentThread", "isHeldByThread" -> {
                requireThisThread(method, arguments);
                yield lock.isHeldByCurrentThread();
            }
            case "getName" -> name;
            case "getToken" -> lock.hold().token();
            case "getHoldCount" -> lock.getHoldCount();
            // The server does not know that a writer has entered the read lock, and callers ask this before they
            // unlock.
            case "isLocked" -> lock.isLocked() || lock.isHeldByCurrentThread();
            case "forceUnlock" -> {
                // The write lock must not free the readers, nor the read lock the writer.
                if (lock.isLocked()) yield lock.forceUnlock();
                lock.getHoldCount(); // A holder that has lost the lock then needs no unlock.
                yield false;
            }
            case "newCondition" -> lock.newCondition();
            case "remainTimeToLive" -> {
                long rest = lock.remaining().toMillis();
                yield rest > 0 ? rest : -2; // as PTTL replies for a missing key
            }
            case "addListener", "addListenerAsync", "removeListener", "removeListenerAsync" ->
                throw Proxies.unsupported(method, "Hold.lost");
            case "updateLeaseTime", "updateLeaseTimeAsync", "setLeaseTimeIfNotSet", "setLeaseTimeIfNotSetAsync" ->
                throw Proxies.unsupported(method, "a lease in lock or tryLock");
            default -> throw Proxies.unsupported(method, "the blocking method or Locks.acquireAsync");
        };
    }

    private boolean tryLock(Object[] arguments) throws InterruptedException {
        try {
            return arguments.length == 0
                    ? lock.tryLock()
                    : lock.tryLock(millis(arguments, 0), millis(arguments, 1), MILLISECONDS);
        } catch (DeadlockException _) {
            return false; // The wait would have ended in this way.
        }
    }

    private @Nullable Long tryLockAndGetToken(Object[] arguments) {
        try {
            return tryLock(arguments) ? lock.hold().token() : null;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new RedisException(lock + ": interrupted", e);
        }
    }

    private void unlock() {
        try {
            lock.unlock();
        } catch (LockLostException e) {
            var error = new IllegalMonitorStateException(e.getMessage());
            error.initCause(e);
            throw error;
        }
    }

    /** Only the thread itself can leave its lock. That blocks the thread for at most half a second. */
    static RFuture<@Nullable Void> unlockAsync(Runnable unlock) {
        var done = new CompletableFuture<@Nullable Void>();
        try {
            unlock.run();
            done.complete(null);
        } catch (IllegalMonitorStateException e) {
            done.completeExceptionally(e);
        }
        return new CompletableFutureWrapper<>(done);
    }

    @SuppressWarnings("deprecation") // Redisson calls getId, which a subclass of Thread can override.
    static void requireThisThread(Method method, Object[] arguments) {
        if (arguments.length == 0) return;
        long threadId = (long) arguments[0];
        if (threadId != Thread.currentThread().getId()) {
            throw Proxies.unsupported(method, "the id of the calling thread, or a Hold, which belongs to no thread");
        }
    }

    /** Returns one of the times in front of the unit, or 0 if it is missing. A time below zero can have no unit. */
    static long millis(Object[] arguments, int index) {
        int unitIndex = arguments.length - 1;
        if (index >= unitIndex) return 0;
        long time = (long) arguments[index];
        if (time <= 0) return 0;
        TimeUnit unit = (TimeUnit) arguments[unitIndex];
        return Math.max(1, unit.toMillis(time)); // A tiny time must not become 0, which means none.
    }

    @Override
    public String toString() {
        return lock.toString();
    }
}
