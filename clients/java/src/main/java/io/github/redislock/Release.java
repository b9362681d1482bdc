package io.github.redislock;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Ends a hold on the server: at once, or when the time of atLeast is over. It lives in the loop. */
final class Release {
    /** Completes with the error that the holder must get, unless that error is a loss. */
    final CompletableFuture<@Nullable LockException> outcome = new CompletableFuture<>();

    private final Lease lease;
    private final Request request;
    /** The end of atLeast, or 0. */
    private double keepUntil;
    /** Whether a failure is in the log already, or does not matter because the lock is lost. */
    private boolean isQuiet;
    /** The writes that are under way. On another connection, the release would overtake them. */
    private int writes;

    private @Nullable Runnable afterWrites;
    /** Whether a commit has ended the hold on the server. */
    private boolean isCommitted;

    Release(Lease lease, Request request) {
        this.lease = lease;
        this.request = request;
        this.keepUntil = request.options.atLeastMs > 0 ? Loop.now() + request.options.atLeastMs : 0;
    }

    /** Returns the rest of atLeast. */
    long keptMs() {
        return (long) Math.max(0, Math.ceil(keepUntil - Loop.now()));
    }

    void replaceAtLeast(double until) {
        keepUntil = until;
    }

    /**
     * Makes the server keep the lock for this time, from any thread. Retries after temporary failures until the lock is
     * lost.
     */
    CompletableFuture<Reply> keepFor(long ms) {
        double until = Loop.now() + ms;
        var done = new CompletableFuture<Reply>();
        request.router.loop.run(() -> keep(until, done));
        return done;
    }

    void onWriteStart() {
        writes++;
    }

    void onWriteEnd() {
        writes--;
        if (writes > 0 || afterWrites == null) return;
        request.router.loop.run(afterWrites);
        afterWrites = null;
    }

    /** Ends the hold here, after a commit with RELEASE has ended it on the server. */
    void onCommitted() {
        isCommitted = true;
        lease.end(0);
    }

    void send(boolean isLost) {
        if (writes > 0) {
            afterWrites = () -> send(isLost);
            return;
        }
        if (isCommitted) {
            request.freeKeys();
            finish(null);
            return;
        }
        boolean keeps = keptMs() > 0;
        // The first lease covers atLeast, so the server may keep a lost lock. And RELEASE would end a cooldown.
        if (isLost && (keeps || request.options.cooldownMs > 0)) {
            finish(null);
            return;
        }
        // LOCK.CHANGE may have replaced the token, and CANCEL needs none.
        request.mayStillRun |= lease.downgrade.isUndecided();
        isQuiet = isLost;
        request.end(this::lastCommand, this::onFailure, reply -> onEnded(reply, keeps, isLost));
    }

    private void onEnded(Reply reply, boolean keeps, boolean isLost) {
        // The method `number` would also return 0 for a reply without a value, which is no loss.
        boolean isGone = reply.is("WRONGTYPE") || Long.valueOf(0).equals(reply.value());
        if (isGone && !lease.downgrade.isUndecided()) lease.loss.report(Loss.GONE, null);
        if (reply.number() == 1 && !keeps) request.freeKeys();
        // The work was protected, and the lock ends with its lease. Only the promise of atLeast can be broken.
        boolean isRefused = reply.isRefusal() && !isGone && !isLost;
        finish(isRefused && keeps ? reply.explain(request.label()) : null);
    }

    void onFailure(Reply reply, boolean isRepeated) {
        if (isQuiet || reply.is("WRONGTYPE")) return;
        isQuiet = true;
        String next = isRepeated ? "is repeated until the lease ends" : "the lock can stay until its lease ends";
        request.router.loop.warn("{}: the release has failed, and {}: {}", request.label(), next, reply.text());
    }

    private List<Object> lastCommand() {
        long rest = keptMs();
        if (rest > 0) return request.command("EXTEND", rest, "EXACT", "TOKEN", lease.token);
        if (request.mayStillRun) return request.cancellation();
        return request.command("RELEASE", "TOKEN", lease.token);
    }

    /** The command has no token, because LOCK.CHANGE can replace the token. */
    private void keep(double until, CompletableFuture<Reply> done) {
        long rest = (long) Math.max(1, Math.ceil(until - Loop.now()));
        request.onLeaseAsked(rest);
        request.send(request.command("EXTEND", rest), Master.Lane.EXTENSION, reply -> {
            if (reply.number() == 1) keepUntil = Math.max(keepUntil, until);
            if (request.isWorthRepeating(reply) && lease.isHeld()) {
                var retry = request.router.loop.new Timer(() -> keep(until, done));
                retry.set(Loop.now() + request.nextPauseMs());
            } else {
                done.complete(reply);
            }
        });
    }

    private void finish(@Nullable LockException error) {
        request.router.listeners.remove(lease);
        outcome.complete(error);
    }
}
