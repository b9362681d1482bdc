package io.github.redislock;

import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs tasks one after the other. The state of waits, holds and connections changes only in such tasks, so it needs no
 * mutex. The loop has no thread of its own. A thread that adds a task to an idle loop also runs the queued tasks. This
 * saves two thread switches for each command. A task must never block, or call the user's code.
 */
final class Loop {
    static final Logger LOG = LoggerFactory.getLogger(Locks.class);
    static final double NEVER = Double.POSITIVE_INFINITY;
    private static final long ORIGIN = System.nanoTime();

    /** Runs what may block: connection attempts and the user's callbacks. Its idle threads end. */
    final Executor outside = new ThreadPoolExecutor(
            0, Integer.MAX_VALUE, 1, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons("redis-lock-task"));

    private final ScheduledThreadPoolExecutor timers = new ScheduledThreadPoolExecutor(1, daemons("redis-lock-timer"));
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean busy = new AtomicBoolean();

    Loop() {
        timers.setRemoveOnCancelPolicy(true);
        timers.setKeepAliveTime(1, TimeUnit.SECONDS);
        timers.allowCoreThreadTimeOut(true);
    }

    /** Returns the milliseconds of a clock that never jumps. */
    static double now() {
        return (System.nanoTime() - ORIGIN) / 1e6;
    }

    /** Waits for at most this time. An interrupt does not end the wait, and stays set. */
    static void await(CompletableFuture<?> future, double ms) {
        double end = now() + ms;
        boolean interrupted = false;
        while (!future.isDone() && now() < end) {
            try {
                future.get((long) ((end - now()) * 1e6), TimeUnit.NANOSECONDS);
            } catch (InterruptedException e) {
                interrupted = true;
            } catch (ExecutionException | TimeoutException e) {
                break;
            }
        }
        if (interrupted) Thread.currentThread().interrupt();
    }

    private static ThreadFactory daemons(String name) {
        return task -> {
            var thread = new Thread(null, task, name, 0, false);
            thread.setDaemon(true);
            return thread;
        };
    }

    void run(Runnable task) {
        tasks.add(task);
        while (!tasks.isEmpty() && busy.compareAndSet(false, true)) {
            try {
                for (Runnable next = tasks.poll(); next != null; next = tasks.poll()) next.run();
            } catch (RuntimeException | LinkageError e) {
                LOG.error("a task of redis-lock has failed", e);
            } finally {
                busy.set(false);
            }
        }
    }

    /** Runs an action in the loop at the time that was set last. */
    final class Timer {
        private final Runnable action;
        private @Nullable Future<?> pending;
        private long generation;

        Timer(Runnable action) {
            this.action = action;
        }

        void set(double at) {
            long mine = ++generation;
            if (pending != null) pending.cancel(false);
            pending = null;
            if (at == NEVER) return;
            Runnable fire = () -> {
                if (generation == mine) action.run();
            };
            pending = timers.schedule(() -> run(fire), (long) Math.ceil((at - now()) * 1e6), TimeUnit.NANOSECONDS);
        }
    }
}
