package io.github.redislock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** The base of tests that need a server and its locks. */
@NullUnmarked
@Execution(ExecutionMode.CONCURRENT)
@Timeout(180)
abstract class Scene {
    static final LockOptions DEFAULTS = LockOptions.defaults();
    /** A lease that needs no extension during a test. */
    static final LockOptions LONG = DEFAULTS.withTtl(Duration.ofMinutes(10));
    /** A lease that a test can outlast, and that a busy machine can still extend. */
    static final LockOptions SHORT = DEFAULTS.withTtl(Duration.ofSeconds(4));

    private final Deque<AutoCloseable> open = new ArrayDeque<>();
    final Server server = closeLater(new Server());
    final Locks locks = closeLater(Locks.connect(server.uri()));

    /** Work in another thread. */
    static final class Task<T> extends FutureTask<T> {
        final Thread thread = new Thread(this);

        Task(Callable<T> work) {
            super(work);
            thread.setDaemon(true);
            thread.start();
        }
    }

    final <T extends AutoCloseable> T closeLater(T resource) {
        open.push(resource);
        return resource;
    }

    @AfterEach
    final void closeAll() throws Exception {
        for (AutoCloseable resource : open) resource.close();
    }

    /** The refusal must not show the password "hidden", not even in a cause. */
    static void expectRefusal(String text, Executable start) {
        var trace = new StringWriter();
        assertThrows(IllegalArgumentException.class, start).printStackTrace(new PrintWriter(trace));
        assertTrue(trace.toString().contains(text), trace::toString);
        assertFalse(trace.toString().contains("hidden"), trace::toString);
    }

    /** Locks the key for somebody else. */
    final void take(String key) {
        Server.eventually("the key is free", () -> server.call("LOCK.ACQUIRE", key, "other", 600_000) != null);
    }

    final void free(String key) {
        assertEquals(1L, server.call("LOCK.RELEASE", key, "other"));
    }

    final void expectFree(String key) {
        Server.eventually("the lock is free", () -> server.redis().exists(key) == 0);
    }
}
