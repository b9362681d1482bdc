package io.github.redislock;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/** Tells a holder once that its lock is lost, and why. Works in any thread. */
final class Loss {
    static final String GONE = "the server no longer has it";

    /** Completes outside the loop, because the user's callbacks are attached to this future. */
    private final CompletableFuture<LockLostException> future = new CompletableFuture<>();

    private final Request request;
    /** The loop and the holder's thread can both find a loss. The first reason counts, and never changes. */
    private final AtomicReference<@Nullable LockLostException> first = new AtomicReference<>();

    private final AtomicBoolean isLogged = new AtomicBoolean();

    /**
     * Whether the last commit of an update is under way, or may have run. Its reply alone is the outcome then, and the
     * commit itself may have ended the hold.
     */
    volatile boolean isMuted;

    Loss(Request request) {
        this.request = request;
    }

    boolean hasHappened() {
        return first.get() != null;
    }

    CompletableFuture<LockLostException> newFuture() {
        LockLostException reason = first.get();
        return reason == null ? future.copy() : CompletableFuture.completedFuture(reason);
    }

    /** Returns false if the lock was lost before. */
    boolean report(String reason, @Nullable Throwable cause) {
        boolean isFirst = reportQuietly(reason, cause);
        if (isFirst) log();
        return isFirst;
    }

    /** Is like `report`, but logs nothing. Many programs never unlock a fixed lease, so its end is expected. */
    boolean reportQuietly(String reason, @Nullable Throwable cause) {
        var error = new LockLostException(request.label() + ": lost, because " + reason, cause);
        if (!first.compareAndSet(null, error)) return false;
        request.router.loop.outside.execute(() -> future.complete(error));
        return true;
    }

    /** Logs a loss once. Hold.isHeld calls this too, because a caller that gets false may never see the exception. */
    void log() {
        LockLostException reason = first.get();
        if (reason == null || isMuted || !isLogged.compareAndSet(false, true)) return;
        request.router.loop.warn("{}", String.valueOf(reason.getMessage()));
    }

    /** Throws a new exception each time, because try-with-resources cannot let an exception suppress itself. */
    void throwIfHappened() {
        LockLostException reason = first.get();
        if (reason != null) throw new LockLostException(String.valueOf(reason.getMessage()), reason.getCause());
    }
}
