package io.github.redislock.internal;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinTask;
import org.jspecify.annotations.Nullable;

/**
 * Makes the blocking calls of other libraries, which would run other tasks in a ForkJoinPool. There, a new thread makes
 * the call, and the caller waits with {@link Blocking}. Any other caller makes the call itself.
 */
public final class OutsidePool {
    private OutsidePool() {}

    /** Is like a Supplier that can throw. */
    public interface Call<T, E extends Throwable> {
        T make() throws E;
    }

    /** Returns or throws what the call does. The call also decides what an interrupt means. */
    @SuppressWarnings("unchecked") // The call throws no other checked exception than E.
    public static <T, E extends Throwable> T call(Call<T, E> call) throws E {
        if (!ForkJoinTask.inForkJoinPool()) return call.make();
        var thread = new StandIn<>(call);
        thread.start();
        try {
            Blocking.await(thread.result, Blocking.NO_LIMIT_NS);
        } catch (InterruptedException _) {
            thread.interrupt();
            Thread.currentThread().interrupt();
        }
        Throwable error = Blocking.<@Nullable Throwable>join(thread.result.handle((_, thrown) -> thrown));
        if (error == null) return Blocking.join(thread.result);
        if (error instanceof InterruptedException) Thread.interrupted();
        throw (E) error;
    }

    /** Is like `call`, for a call without a result. */
    public static void run(Runnable call) {
        call(() -> {
            call.run();
            return true;
        });
    }

    @SuppressWarnings("deprecation") // Redisson calls getId, and threadId is final.
    private static final class StandIn<T> extends Thread {
        private final CompletableFuture<T> result = new CompletableFuture<>();
        private final long callerId = Thread.currentThread().getId();
        private final Call<T, ?> call;

        StandIn(Call<T, ?> call) {
            super("redis-lock-call");
            this.call = call;
        }

        /** Redisson names the holder of a lock by this ID. */
        @Override
        public long getId() {
            return callerId;
        }

        @Override
        public void run() {
            try {
                result.complete(call.make());
            } catch (Throwable e) {
                result.completeExceptionally(e);
            }
        }
    }
}
