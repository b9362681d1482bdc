package io.github.redislock;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Makes an exclusive hold share its lock. Until that has succeeded, the hold stays exclusive, which is safe. */
final class Downgrade {
    private final Lease lease;
    /** Completes when the latest LOCK.CHANGE has its outcome. */
    private volatile CompletableFuture<@Nullable Void> outcome = CompletableFuture.completedFuture(null);

    /** Stays true through all repeats of the command. Only the loop uses it. */
    private boolean isUndecided;

    Downgrade(Lease lease) {
        this.lease = lease;
    }

    /** Works in any thread. */
    CompletableFuture<?> start(LockOptions to) {
        var done = new CompletableFuture<@Nullable Void>();
        outcome = done;
        lease.request.router.loop.run(() -> change(to.mode(), done));
        return done;
    }

    /** While the outcome is unknown, the old token may be dead, so a refusal of that token is no loss. */
    boolean isUndecided() {
        return isUndecided;
    }

    /** Whether the server has refused a token only because of a change. Waits for a change that is under way. */
    boolean hasReplaced(long refused) {
        lease.awaitWhileHeld(outcome);
        return lease.token != refused;
    }

    private void change(List<?> mode, CompletableFuture<@Nullable Void> done) {
        if (!lease.isHeld()) {
            done.complete(null);
            return;
        }
        isUndecided = true;
        Request request = lease.request;
        Loop loop = request.router.loop;
        List<Object> words = request.command("CHANGE", lease.token);
        words.addAll(mode);
        request.send(words, Master.Lane.EXTENSION, reply -> {
            if (request.isWorthRepeating(reply)) {
                loop.new Timer(() -> change(mode, done)).set(Loop.now() + request.nextPauseMs());
                return;
            }
            isUndecided = false;
            boolean isGone = reply.is("STALE") || reply.is("WRONGTYPE");
            if (reply.number() > 0) lease.token = reply.number();
            else if (isGone) lease.wake(); // The extension reports the loss.
            else loop.warn("{}: stays exclusive, because LOCK.CHANGE failed: {}", request.label(), reply.text());
            done.complete(null);
        });
    }
}
