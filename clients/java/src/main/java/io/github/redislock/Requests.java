package io.github.redislock;

import java.util.Collection;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/** Starts the waits of one Locks, and hands their results to blocking and asynchronous callers. */
final class Requests {
    /** The JVM waits for this long for a server that does not answer. */
    private static final int LAST_WORDS_MS = 2000;

    final Link link;
    private final Gate gate = new Gate();
    /** Why no further wait starts. */
    private @Nullable String dismissal;

    /** One wait, as its caller sees it. */
    final class Request {
        private final CompletableFuture<Lease> result = new CompletableFuture<>();
        private @Nullable Wait wait;

        Lease get() throws InterruptedException {
            try {
                return result.get();
            } catch (ExecutionException e) {
                throw here(e);
            } catch (InterruptedException e) {
                Loop.await(cancel(), Claim.RELEASE_MS);
                throw e;
            }
        }

        /** An interrupt does not end the wait, and stays set. */
        Lease join() {
            try {
                return result.join();
            } catch (CompletionException e) {
                throw here(e);
            }
        }

        /** Calls the action outside the loop. */
        void whenComplete(BiConsumer<Lease, Throwable> action) {
            result.whenCompleteAsync(action, link.loop.outside);
        }

        /** Ends the wait, or gives back a lock that was granted in the meantime. */
        CompletableFuture<?> cancel() {
            link.loop.run(() -> {
                if (wait != null) wait.interrupt("the wait was cancelled");
            });
            return result.thenCompose(lease -> lease.release(0));
        }
    }

    Requests(Link link) {
        this.link = link;
    }

    /** UTF-8 turns each lone surrogate into a question mark, so two such keys could be one lock. */
    static String checked(String key) {
        Objects.requireNonNull(key, "key");
        for (int index = 0; index < key.length(); ) {
            int point = key.codePointAt(index);
            if (Character.getType(point) == Character.SURROGATE) {
                throw new IllegalArgumentException(
                        "a key must be valid text, but has a lone surrogate at index " + index);
            }
            index += Character.charCount(point);
        }
        return key;
    }

    static List<String> listOf(Collection<String> keys) {
        for (String key : keys) checked(key);
        List<String> list = List.copyOf(keys.size() == 1 ? keys : new LinkedHashSet<>(keys));
        if (list.isEmpty() || list.size() > 64) throw new IllegalArgumentException("a lock needs 1 to 64 keys");
        return list;
    }

    Request start(List<String> keys, LockOptions options, @Nullable Owner enclosing) {
        Objects.requireNonNull(options, "options");
        var request = new Request();
        double begun = Loop.now();
        link.loop.run(() -> {
            if (dismissal != null) {
                request.result.completeExceptionally(new LockException(dismissal, null));
                return;
            }
            var claim = new Claim(link, keys, Owner.reserve(keys, options.name, enclosing), options);
            request.wait = new Wait(claim, claim.owner.equals(enclosing) ? null : gate, begun, request.result);
            request.wait.start();
        });
        return request;
    }

    /** Ends the waits and tells the holders. Then gives their work some time to end. */
    void dismiss(String reason) {
        var empty = new CompletableFuture<@Nullable Void>();
        link.loop.run(() -> {
            dismissal = reason;
            link.audience.dismiss(reason, () -> empty.complete(null));
        });
        Loop.await(empty, Claim.RELEASE_MS);
    }

    /** Makes the locks that are still held expire soon after the process has ended. */
    void endWithProcess() {
        var done = new CompletableFuture<@Nullable Void>();
        link.loop.run(() -> {
            var all = link.audience.all().stream().map(Audience.Listener::endWithProcess);
            CompletableFuture.allOf(all.toArray(CompletableFuture<?>[]::new))
                    .whenComplete((unused, error) -> done.complete(null));
        });
        Loop.await(done, LAST_WORDS_MS);
    }

    /** Gives the exception the stack of the caller, instead of that of the thread that has read the reply. */
    private static RuntimeException here(Exception wrapper) {
        var error = (RuntimeException) Objects.requireNonNull(wrapper.getCause());
        error.fillInStackTrace();
        return error;
    }
}
