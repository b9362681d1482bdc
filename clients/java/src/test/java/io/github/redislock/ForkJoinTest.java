package io.github.redislock;

import static io.github.redislock.CommonPool.expectNoOtherTask;
import static io.github.redislock.CommonPool.expectNoOtherTaskInRounds;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.shedlock.FencedLockProvider;
import io.github.redislock.spring.FencedLockRegistry;
import io.github.redislock.spring.SpringLocks;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.api.parallel.Isolated;
import org.springframework.data.redis.connection.RedisStaticMasterReplicaConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** Locks in the threads of a ForkJoinPool. */
@NullUnmarked
@Isolated
@Execution(ExecutionMode.SAME_THREAD)
@SuppressWarnings("LockNotBeforeTry") // Each test has its own server.
class ForkJoinTest extends Scene {
    private static final Duration HOUR = Duration.ofHours(1);

    @Test
    void noDepositIsLostInTheCommonPool() throws Exception {
        expectAllDeposits(
                ForkJoinPool.commonPool(), () -> locks.lock("k").hold().guard("EXISTS", "frozen"));
    }

    @Test
    void anotherTaskInTheHoldersThreadGetsInOnlyAsASecondReader() throws Exception {
        FencedLock lock = locks.lock("k", LONG);
        FencedLock read = locks.readWriteLock("k", LONG).readLock();
        CommonPool.interleave(meanwhile -> {
            lock.lock();
            meanwhile.accept(() -> {
                for (Executable call : List.<Executable>of(lock::lock, read::tryLock, lock::hold, lock::unlock)) {
                    assertTrue(
                            assertThrows(LockException.class, call).getMessage().contains("executor"));
                }
            });
            read.lock();
            lock.unlock();
            meanwhile.accept(() -> {
                read.lock();
                read.unlock();
            });
            read.unlock();
        });
        expectFree("k");
    }

    @Test
    void anotherTaskInTheThreadOfAnUpdateDoesNotHang() throws Exception {
        Executable update = () -> locks.update("k", List.of(), _ -> List.of());
        Runnable other = () -> {
            for (Executable call : List.<Executable>of(update, locks.lock("k")::tryLock)) {
                assertTrue(assertThrows(LockException.class, call).getMessage().contains("executor"));
            }
        };
        CommonPool.interleave(meanwhile -> assertDoesNotThrow(() -> locks.update("k", List.of(), _ -> {
            meanwhile.accept(other);
            return List.of();
        })));
        expectFree("k");
    }

    /** Follows the advice of README.md. */
    @Test
    void withAnExecutorTheHolderCanWaitForItsOwnClient() throws Exception {
        ExecutorService executor = Executors.newCachedThreadPool();
        closeLater(executor::shutdownNow);
        expectAllDeposits(executor, () -> {
            server.redis().ping();
            CompletableFuture.runAsync(() -> server.redis().ping(), executor).join();
        });
    }

    @Test
    void tasksThatATaskHasStartedAllGetTheLock() throws Exception {
        var batch = CompletableFuture.completedFuture(20)
                .thenComposeAsync(count -> startAll(count, ForkJoinPool.commonPool()));
        batch.get(30, SECONDS);
        assertEquals("20", server.redis().get("n"));
        expectFree("k");
    }

    @Test
    void aPoolThatCannotGrowFailsNoCallAndLeavesNoLock() throws Exception {
        var pool = new ForkJoinPool(
                1, ForkJoinPool.defaultForkJoinWorkerThreadFactory, null, false, 1, 1, 1, null, 1, HOURS);
        closeLater(pool::shutdownNow);
        startAll(20, pool).get(30, SECONDS);
        assertEquals("20", server.redis().get("n"));
        expectFree("k");
    }

    @Test
    void aWaiterLeavesAThreadForTheHolder() throws Exception {
        var pool = new ForkJoinPool(1);
        closeLater(pool::shutdownNow);
        take("k");
        Future<?> waiter = startAll(1, pool);
        server.expectWaiters("k", 1);
        pool.execute(() -> free("k"));
        waiter.get(30, SECONDS);
    }

    @Test
    void noBlockingMethodRunsAnotherTask() throws Exception {
        expectNoOtherTask(() -> Locks.connect(server.uri()).close());
        expectNoOtherTaskInRounds(() -> {
            try (Hold hold = locks.acquire("k", DEFAULTS.withFixedLease(HOUR))) {
                hold.guard("GET", "n");
                hold.commit(List.of("INCR", "n"));
                assertTrue(hold.extend(HOUR, Duration.ofMillis(1)));
            }
            locks.update("k", List.of(List.of("GET", "n")), _ -> List.of(List.of("INCR", "n")));
            FencedReadWriteLock both = locks.readWriteLock("k");
            both.writeLock().lock();
            assertTrue(both.writeLock().isLocked());
            both.readLock().lock();
            both.writeLock().unlock();
            both.readLock().unlock();
            both.writeLock().forceUnlock();
        });
    }

    @Test
    void theRegistryAndShedLockRunNoOtherTask() throws Exception {
        expectNoOtherTaskInRounds(() -> {
            Lock lock = new FencedLockRegistry(locks, "shop").obtain("k");
            lock.lock();
            lock.unlock();
            var job = new LockConfiguration(Instant.now(), "job", HOUR, Duration.ZERO);
            new FencedLockProvider(locks).lock(job).orElseThrow().unlock();
        });
    }

    @Test
    void springLocksStartAndCloseWithoutRunningAnotherTask() throws Exception {
        var plain = new LettuceConnectionFactory("127.0.0.1", server.port);
        var listed = new LettuceConnectionFactory(new RedisStaticMasterReplicaConfiguration("127.0.0.1", server.port));
        for (LettuceConnectionFactory factory : List.of(plain, listed)) {
            factory.start();
            closeLater(factory::destroy);
        }
        expectNoOtherTask(() -> {
            SpringLocks.of(plain).close();
            assertThrows(IllegalArgumentException.class, () -> SpringLocks.of(listed));
        });
    }

    private CompletableFuture<Void> startAll(int count, Executor executor) {
        var tasks = new CompletableFuture<?>[count];
        for (int task = 0; task < count; task++) tasks[task] = CompletableFuture.runAsync(this::increment, executor);
        return CompletableFuture.allOf(tasks);
    }

    private void increment() {
        try (Hold hold = locks.acquire("k", LONG)) {
            hold.commit(List.of("INCR", "n"));
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    /** A holder starts further deposits between its read and its write, and then waits. */
    private void expectAllDeposits(Executor executor, Runnable wait) throws Exception {
        server.redis().set("balance", "0");
        for (int round = 0; round < 5; round++) {
            var others = new ArrayList<Future<?>>();
            Runnable startOthers = () -> {
                for (int task = 0; task < 9; task++)
                    others.add(CompletableFuture.runAsync(() -> deposit(wait), executor));
                wait.run();
            };
            CompletableFuture.runAsync(() -> deposit(startOthers), executor).get(30, SECONDS);
            for (Future<?> other : others) other.get(30, SECONDS);
        }
        assertEquals("50", server.redis().get("balance"));
    }

    private void deposit(Runnable meanwhile) {
        FencedLock lock = locks.lock("k", LONG);
        lock.lock();
        try {
            long balance = Long.parseLong(String.valueOf(lock.hold().guard("GET", "balance")));
            meanwhile.run();
            lock.hold().guard("SET", "balance", balance + 1);
        } finally {
            lock.unlock();
        }
    }
}
