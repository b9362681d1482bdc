package io.github.redislock;

import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * Makes the locks expire soon after the process has ended. The hook releases no lock, because other shutdown hooks can
 * keep the work running.
 */
final class ExitHook {
    /** The lease while the process shuts down. */
    private static final int LAST_TTL_MS = 2000;
    /** The JVM waits for this long for a server that does not reply. */
    private static final int EXIT_TIME_MS = 2000;

    private final Waits waits;
    private final Thread thread = new Thread(null, this::run, "redis-lock-shutdown", 0, false);

    ExitHook(Waits waits) {
        this.waits = waits;
    }

    void add() {
        whileRunning(() -> Runtime.getRuntime().addShutdownHook(thread));
    }

    void remove() {
        whileRunning(() -> Runtime.getRuntime().removeShutdownHook(thread));
    }

    /** The loop's thread is a daemon. It runs on during the shutdown, but only this hook makes the JVM wait for it. */
    private void run() {
        Loop loop = waits.router.loop;
        waits.dismiss("the JVM shuts down");
        var done = new CompletableFuture<@Nullable Void>();
        loop.run(() -> shortenLeases(done));
        Loop.await(done, EXIT_TIME_MS);
        loop.run(this::logUnfinishedReleases);
        loop.flushLog();
    }

    private void shortenLeases(CompletableFuture<@Nullable Void> done) {
        CompletableFuture<?>[] shortened = waits.router.listeners.leases().stream()
                .map(lease -> lease.shortenTo(LAST_TTL_MS))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(shortened).whenComplete((_, _) -> done.complete(null));
    }

    /** A released lease stays a listener until its release has ended. The process will not live to repeat it. */
    private void logUnfinishedReleases() {
        for (Lease lease : waits.router.listeners.leases()) {
            if (lease.isReleased()) lease.release.onFailure(Reply.SILENCE, false);
        }
    }

    private static void whileRunning(Runnable changeOfHooks) {
        try {
            changeOfHooks.run();
        } catch (IllegalStateException e) {
            Loop.LOG.debug("the JVM already shuts down", e);
        }
    }
}
