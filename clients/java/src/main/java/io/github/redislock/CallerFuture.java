package io.github.redislock;

import io.github.redislock.internal.Blocking;
import io.github.redislock.internal.SafeWait;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/** A future that the package hands out. A wait for it, or for a stage that is derived from it, runs no other task. */
@SafeWait("Each method first waits until the future is done.")
final class CallerFuture<T extends @Nullable Object> extends CompletableFuture<T> {
    /** Is like `source.copy()`, but returns a future of this class. */
    static <T extends @Nullable Object> CompletableFuture<T> copyOf(CompletableFuture<T> source) {
        var start = new CallerFuture<Boolean>();
        start.complete(true);
        return start.thenCompose(unused -> source);
    }

    @Override
    public <U extends @Nullable Object> CompletableFuture<U> newIncompleteFuture() {
        return new CallerFuture<>();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        Blocking.await(this, Blocking.NO_LIMIT_NS);
        return super.get();
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        Blocking.await(this, unit.toNanos(timeout));
        if (!isDone()) throw new TimeoutException();
        return super.get();
    }

    @Override
    public T join() {
        Blocking.awaitUninterruptibly(this, Blocking.NO_LIMIT_NS);
        return super.join();
    }
}
