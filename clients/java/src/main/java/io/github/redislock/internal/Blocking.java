package io.github.redislock.internal;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * Waits for futures, and runs no other task meanwhile.
 *
 * <p>In a ForkJoinPool, a future's own `get` and `join` run queued tasks in the waiting thread. So do the blocking
 * methods of Lettuce and Redisson. Such a task could enter the caller's lock, or wait for it for ever.
 *
 * <p>The futures that the package hands out are ordinary ones, because the user's work behind them can need a thread of
 * the same pool.
 */
public final class Blocking {
    /** Is 292 years. */
    public static final long NO_LIMIT_NS = Long.MAX_VALUE;

    private Blocking() {}

    /** Takes the place of `CompletableFuture.get`. */
    @SafeWait("The future is done.")
    public static <T extends @Nullable Object> T get(CompletableFuture<T> future)
            throws InterruptedException, ExecutionException {
        await(future, NO_LIMIT_NS);
        return future.get();
    }

    /** Takes the place of `CompletableFuture.join`. */
    @SafeWait("The future is done.")
    public static <T extends @Nullable Object> T join(CompletableFuture<T> future) {
        awaitUninterruptibly(future, NO_LIMIT_NS);
        return future.join();
    }

    /** Is like `await`, but an interrupt does not end the wait, and stays set. */
    public static void awaitUninterruptibly(CompletableFuture<?> future, long timeNs) {
        long startNs = System.nanoTime();
        long restNs = timeNs;
        boolean wasInterrupted = false;
        while (!future.isDone() && restNs > 0) {
            try {
                await(future, restNs);
            } catch (InterruptedException _) {
                wasInterrupted = true;
            }
            restNs = timeNs - (System.nanoTime() - startNs);
        }
        if (wasInterrupted) Thread.currentThread().interrupt();
    }

    /** Waits until the future is done, but for at most this time. */
    public static void await(CompletableFuture<?> future, long timeNs) throws InterruptedException {
        if (future.isDone()) return;
        var latch = new CountDownLatch(1);
        // A callback on the future itself would stay after each timeout or interrupt.
        var left = new CompletableFuture<Boolean>();
        CompletableFuture.anyOf(future, left).whenComplete((_, _) -> latch.countDown());
        try {
            block(new LatchBlocker(latch, timeNs));
        } finally {
            left.complete(true);
        }
    }

    private static void block(LatchBlocker blocker) throws InterruptedException {
        ForkJoinPool pool = ForkJoinTask.getPool();
        // A pool that stops can refuse each wait at once. A wait that outlasts interrupts would then spin.
        if (pool == null || pool.isTerminating()) {
            blocker.block();
            return;
        }
        try {
            ForkJoinPool.managedBlock(blocker); // The pool adds a thread, which the holder may need.
        } catch (RejectedExecutionException _) {
            blocker.block(); // The pool cannot grow, but the command is already on its way.
        }
    }

    private record LatchBlocker(CountDownLatch latch, long timeNs) implements ForkJoinPool.ManagedBlocker {
        @Override
        public boolean block() throws InterruptedException {
            latch.await(timeNs, TimeUnit.NANOSECONDS);
            return true;
        }

        @Override
        public boolean isReleasable() {
            return latch.getCount() == 0;
        }
    }
}
