package io.github.redislock.redisson;

import static java.util.concurrent.ForkJoinTask.inForkJoinPool;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.github.redislock.internal.Blocking;
import io.github.redislock.internal.SafeWait;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import org.redisson.RedissonShutdownException;
import org.redisson.api.RFencedLock;
import org.redisson.api.RFuture;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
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
    private static final long SHUTDOWN_POLL_MS = 100;

    private final RedissonClient redisson;
    private final RLock lock;

    TheirLock(RedissonClient redisson, RLock lock) {
        this.redisson = redisson;
        this.lock = lock;
    }

    /** Outside a pool, an interrupt ends each wait, even if it is not `isInterruptible`. */
    boolean tryLock(long waitMs, long leaseMs, boolean isInterruptible) throws InterruptedException {
        if (!inForkJoinPool()) return lock.tryLock(waitMs, leaseMs, MILLISECONDS);
        // The asynchronous wait can miss a free lock: its timer is coarse, and a cancelled waiter swallows one message.
        // So a last try decides.
        return (waitMs > 0 && await(waitMs, leaseMs, isInterruptible)) || request(0, leaseMs, isInterruptible);
    }

    private boolean await(long waitMs, long leaseMs, boolean isInterruptible) throws InterruptedException {
        try {
            return request(waitMs, leaseMs, isInterruptible);
        } catch (RedisResponseTimeoutException e) {
            throw e; // The request may have run, so another one could enter the lock twice.
        } catch (RedisTimeoutException | RedisConnectionException | CancellationException e) {
            return false; // Only the asynchronous method throws if it cannot subscribe in time.
        }
    }

    private boolean request(long waitMs, long leaseMs, boolean isInterruptible) throws InterruptedException {
        RFuture<Boolean> reply = lock.tryLockAsync(waitMs, leaseMs, MILLISECONDS);
        failAtShutdown(reply.toCompletableFuture());
        // If an interrupt ended a reentry of `lock`, the caller would take its outer entries for lost.
        return isInterruptible ? Replies.getInterruptibly(reply) : Replies.join(reply);
    }

    /** Only Redisson's timer ends an asynchronous wait, and the shutdown stops that timer. */
    private void failAtShutdown(CompletableFuture<?> reply) {
        CompletableFuture.delayedExecutor(SHUTDOWN_POLL_MS, MILLISECONDS, Runnable::run)
                .execute(() -> {
                    if (redisson.isShuttingDown())
                        reply.completeExceptionally(new RedissonShutdownException("Redisson is shutdown"));
                    if (!reply.isDone()) failAtShutdown(reply);
                });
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
