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
    private static final int PATIENCE_MS = 2000;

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

    private void run() {
        waits.dismiss("the JVM shuts down");
        var done = new CompletableFuture<@Nullable Void>();
        waits.router.loop.run(() -> {
            var all = waits.router.listeners.leases().stream().map(lease -> lease.shortenTo(LAST_TTL_MS));
            CompletableFuture.allOf(all.toArray(CompletableFuture<?>[]::new))
                    .whenComplete((unused, error) -> done.complete(null));
        });
        Loop.await(done, PATIENCE_MS);
        waits.router.loop.run(() -> {
            for (Lease lease : waits.router.listeners.leases()) {
                if (lease.isReleased()) lease.release.onFailure(Reply.SILENCE, false);
            }
        });
        waits.router.loop.flushLog();
    }

    private static void whileRunning(Runnable changeOfHooks) {
        try {
            changeOfHooks.run();
        } catch (IllegalStateException e) {
            Loop.LOG.debug("the JVM already shuts down", e);
        }
    }
}
