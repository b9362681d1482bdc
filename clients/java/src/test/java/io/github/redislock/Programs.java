package io.github.redislock;

import io.github.redislock.internal.Blocking;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import jdk.jfr.consumer.RecordedEvent;
import jdk.jfr.consumer.RecordingStream;
import org.jspecify.annotations.NullUnmarked;

/** The programs of ProcessTest. The arguments are the name of one, and the address of the server. */
@NullUnmarked
final class Programs {
    private static final CompletableFuture<Boolean> END_OF_PINNED_WAIT = new CompletableFuture<>();

    private Programs() {}

    public static void main(String[] arguments) throws Exception {
        Locks locks = Locks.connect(arguments[1]);
        switch (arguments[0]) {
            case "slow-shutdown" -> slowShutdown(locks);
            case "main-ends" -> locks.lock("k", Scene.LONG).lock();
            case "virtual-threads" -> virtualThreads(locks);
            case "stopped-pool" -> stoppedPool(locks);
            default -> threadsEnd(locks);
        }
    }

    /** Another hook lets the work go on until the input ends. */
    private static void slowShutdown(Locks locks) throws Exception {
        Hold hold = locks.acquire("k", LockOptions.defaults().withTtl(Duration.ofMinutes(10)));
        Thread work = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            while (work.isAlive()) LockSupport.parkNanos(10_000_000);
        }));
        hold.lost().thenAccept(loss -> System.out.println(loss.getMessage()));
        System.out.println("held");
        System.in.readAllBytes();
    }

    private static void virtualThreads(Locks locks) throws Exception {
        try (var recording = new RecordingStream()) {
            recording.enable("jdk.VirtualThreadPinned").withoutThreshold().withStackTrace();
            recording.onEvent("jdk.VirtualThreadPinned", event -> {
                if (isWaitOfPackage(event))
                    System.out.println("pinned: " + event.getThread().getJavaName());
            });
            recording.startAsync();
            plantPinnedWait();
            takeTurns(locks);
            recording.stop();
        }
        System.out.println("done");
    }

    /** The JVM also pins a thread that waits for the loading of a class. */
    private static boolean isWaitOfPackage(RecordedEvent event) {
        return event.getStackTrace().getFrames().stream()
                .anyMatch(frame ->
                        frame.getMethod().getType().getName().equals(Blocking.class.getName() + "$LatchBlocker"));
    }

    private static void plantPinnedWait() throws InterruptedException {
        Thread thread = Thread.ofVirtual().name("control").start(() -> new PinnedWait());
        for (int look = 0; look < 6000 && thread.getState() != Thread.State.TIMED_WAITING; look++) Thread.sleep(10);
        END_OF_PINNED_WAIT.complete(true);
        thread.join();
    }

    /** The initializer of a class pins its thread. */
    private static final class PinnedWait {
        static {
            Blocking.join(END_OF_PINNED_WAIT);
        }
    }

    /** The JVM has one carrier thread, so a virtual thread that waits while it is pinned stops all others. */
    private static void takeTurns(Locks locks) throws Exception {
        var threads = Executors.newVirtualThreadPerTaskExecutor();
        var tasks = new ArrayList<Future<?>>();
        for (int caller = 0; caller < 200; caller++) {
            tasks.add(threads.submit(() -> {
                FencedLock lock = locks.lock("k");
                if (!lock.tryLock(100, 100, TimeUnit.SECONDS) || !lock.tryLock())
                    throw new IllegalStateException("taken");
                lock.hold().guard("INCR", "n");
                Thread.sleep(1);
                Thread.currentThread().interrupt();
                lock.unlock();
                lock.unlock();
                return null;
            }));
        }
        for (Future<?> task : tasks) task.get();
    }

    /** A thread that spins is never seen asleep many times in a row. */
    @SuppressWarnings("LockNotBeforeTry") // Nothing under the lock throws.
    private static void stoppedPool(Locks locks) throws Exception {
        Hold rival = locks.acquire("k", Scene.LONG);
        var pool = new ForkJoinPool(2);
        var waiter = new CompletableFuture<Thread>();
        var keptInterrupt = new CompletableFuture<Boolean>();
        pool.execute(() -> {
            waiter.complete(Thread.currentThread());
            locks.lock("k").lock();
            keptInterrupt.complete(Thread.interrupted());
            locks.lock("k").unlock();
        });
        Thread thread = waiter.get();
        pool.shutdownNow();
        int timesAsleep = 0;
        for (int look = 0; look < 1000 && timesAsleep < 20; look++) {
            Thread.sleep(10);
            timesAsleep = thread.getState() == Thread.State.RUNNABLE ? 0 : timesAsleep + 1;
        }
        rival.close();
        System.out.println(timesAsleep == 20 ? "idle" : "busy");
        System.out.println(keptInterrupt.get(60, TimeUnit.SECONDS) ? "interrupted" : "not interrupted");
    }

    private static void threadsEnd(Locks locks) throws Exception {
        locks.acquireAsync("k").get().close();
        locks.close();
        for (int tries = 0; tries < 300; tries++, Thread.sleep(100)) {
            var names = Thread.getAllStackTraces().keySet().stream().map(Thread::getName);
            if (names.noneMatch(name -> name.startsWith("redis-lock") || name.startsWith("lettuce"))) {
                System.out.println("done");
                return;
            }
        }
    }
}
