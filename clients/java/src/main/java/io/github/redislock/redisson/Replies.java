package io.github.redislock.redisson;

import io.github.redislock.internal.Blocking;
import java.util.concurrent.CompletionException;
import org.redisson.api.RFuture;
import org.redisson.client.RedisException;

/** Waits for Redisson's replies with the exceptions of its blocking methods, but runs no other task meanwhile. */
final class Replies {
    private Replies() {}

    /** Throws a RedisException after an interrupt, which stays set. */
    static <T> T get(RFuture<T> reply) {
        try {
            return getInterruptibly(reply);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new RedisException(e);
        }
    }

    static <T> T getInterruptibly(RFuture<T> reply) throws InterruptedException {
        try {
            Blocking.await(reply.toCompletableFuture(), Blocking.NO_LIMIT_NS);
        } catch (InterruptedException e) {
            // Redisson gives back a grant that comes after `cancel`. An earlier one must reach the caller.
            if (reply.cancel(true)) throw e;
            Thread.currentThread().interrupt();
        }
        return join(reply);
    }

    /** An interrupt does not end the wait, and stays set. */
    static <T> T join(RFuture<T> reply) {
        try {
            return Blocking.join(reply.toCompletableFuture());
        } catch (CompletionException e) {
            if (e.getCause() instanceof RedisException error) throw error;
            throw new RedisException("Unexpected exception while processing command", e.getCause());
        }
    }
}
