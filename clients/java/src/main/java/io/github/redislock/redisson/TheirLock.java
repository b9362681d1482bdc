package io.github.redislock.redisson;

import static java.util.concurrent.ForkJoinTask.inForkJoinPool;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.github.redislock.internal.Blocking;
import io.github.redislock.internal.SafeWait;
import java.util.concurrent.CancellationException;
import org.jspecify.annotations.Nullable;
import org.redisson.api.RFencedLock;
import org.redisson.api.RFuture;
import org.redisson.api.RLock;
import org.redisson.client.RedisConnectionException;
import org.redisson.client.RedisException;
import org.redisson.client.RedisResponseTimeoutException;
import org.redisson.client.RedisTimeoutException;

/**
 * Calls Redisson's own lock. In a ForkJoinPool, its blocking methods would run other tasks while the thread has our
 * lock. Other threads use these methods, because they time a wait exactly, and refuse to block Redisson's own threads.
 */
@SafeWait("A thread of a ForkJoinPool calls only the asynchronous methods.")
final class TheirLock {
    private final RLock lock;

    TheirLock(RLock lock) {
        this.lock = lock;
    }

    /** Outside a pool, an interrupt ends each wait, even if it is not `isInterruptible`. */
    boolean tryLock(long waitMs, long leaseMs, boolean isInterruptible) throws InterruptedException {
        if (!inForkJoinPool()) return lock.tryLock(waitMs, leaseMs, MILLISECONDS);
        try {
            RFuture<Boolean> reply = lock.tryLockAsync(waitMs, leaseMs, MILLISECONDS);
            // If an interrupt ended a reentry of `lock`, the caller would take its outer entries for lost.
            return isInterruptible ? Replies.getInterruptibly(reply) : Replies.join(reply);
        } catch (RedisResponseTimeoutException e) {
            throw e; // The request may have run, so another one could enter the lock twice.
        } catch (RedisTimeoutException | RedisConnectionException | CancellationException e) {
            if (waitMs == 0) throw e;
            // Only the asynchronous method throws if it cannot subscribe in time. This try needs no subscription.
            return tryLock(0, leaseMs, isInterruptible);
        }
    }

    @Nullable
    Long tryLockAndGetToken(long waitMs, long leaseMs) {
        var fenced = (RFencedLock) lock;
        if (!inForkJoinPool()) return fenced.tryLockAndGetToken(waitMs, leaseMs, MILLISECONDS);
        return Replies.get(fenced.tryLockAndGetTokenAsync(waitMs, leaseMs, MILLISECONDS));
    }

    void unlock() {
        try {
            if (inForkJoinPool()) Replies.get(lock.unlockAsync());
            else lock.unlock();
        } catch (RedisException e) {
            if (e.getCause() instanceof IllegalMonitorStateException notHeld) throw notHeld;
            throw e;
        }
    }

    @Nullable
    Long getToken() {
        var fenced = (RFencedLock) lock;
        return inForkJoinPool() ? Replies.get(fenced.getTokenAsync()) : fenced.getToken();
    }

    int getHoldCount() {
        return inForkJoinPool() ? Replies.get(lock.getHoldCountAsync()) : lock.getHoldCount();
    }

    /** The asynchronous method would not do, because it cannot tell a read lock from a write lock. */
    boolean isLocked() {
        return Blocking.callOutsidePool(lock::isLocked);
    }

    boolean forceUnlock() {
        return inForkJoinPool() ? Replies.get(lock.forceUnlockAsync()) : lock.forceUnlock();
    }

    long remainTimeToLive() {
        return inForkJoinPool() ? Replies.get(lock.remainTimeToLiveAsync()) : lock.remainTimeToLive();
    }
}
