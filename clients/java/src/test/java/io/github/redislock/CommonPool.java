package io.github.redislock;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import org.junit.jupiter.api.function.Executable;

/** Runs code in the common pool. It occupies that pool, so its tests must be isolated. */
public final class CommonPool {
    private CommonPool() {}

    /** Fails if the work runs one of the tasks that are queued behind it. */
    public static void expectNoOtherTask(Executable work) throws Exception {
        assertInstanceOf(ForkJoinPool.class, new CompletableFuture<>().defaultExecutor());
        var ended = new CountDownLatch(1);
        var outcome = new CompletableFuture<Boolean>();
        var hasRunOther = new AtomicBoolean();
        ForkJoinPool.commonPool().execute(() -> {
            Thread caller = Thread.currentThread();
            // Each other thread takes one task and stays in it, so most tasks remain in the caller's queue.
            for (int task = 0; task < 100; task++) {
                CompletableFuture.runAsync(() -> {
                    if (Thread.currentThread().equals(caller)) hasRunOther.set(true);
                    else await(ended);
                });
            }
            try {
                work.execute();
                outcome.complete(hasRunOther.get());
            } catch (Throwable e) {
                outcome.completeExceptionally(e);
            }
        });
        try {
            assertFalse(outcome.get(100, SECONDS), "a wait has run another task");
        } finally {
            ended.countDown();
        }
    }

    /** Runs the holder in a pool. Its argument runs a second task in the same thread, as a wait of the holder can. */
    public static void interleave(Consumer<Consumer<Runnable>> holder) throws Exception {
        try (var pool = new ForkJoinPool(1)) {
            pool.submit(() -> holder.accept(task -> ForkJoinTask.adapt(task).invoke()))
                    .get(100, SECONDS);
        }
    }

    /** Repeats the work, because a reply that comes at once needs no wait. */
    public static void expectNoOtherTaskInRounds(Executable work) throws Exception {
        expectNoOtherTask(() -> {
            for (int round = 0; round < 10; round++) work.execute();
        });
    }

    private static void await(CountDownLatch latch) {
        try {
            latch.await();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}
