package io.github.redislock.spring;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.CompletableFuture.runAsync;
import static java.util.concurrent.CompletableFuture.supplyAsync;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import io.github.redislock.Server;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.leader.event.AbstractLeaderEvent;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;

/** The test of examples/java-spring has the leader election of two processes. */
@Execution(ExecutionMode.CONCURRENT)
@SuppressWarnings("LockNotBeforeTry") // Each test has its own server.
class FencedLockRegistryTest {
    @AutoClose
    private final Server server = new Server();

    @AutoClose
    private final Locks locks = Locks.connect(server.uri());

    @AutoClose("shutdownNow")
    private final ExecutorService others = Executors.newCachedThreadPool();

    private final FencedLockRegistry registry = new FencedLockRegistry(locks, "shop");
    private final DistributedLock lock = registry.obtain("k");

    @Test
    void aLockIsReentrantAndBelongsToItsThread() throws InterruptedException {
        lock.lock();
        assertTrue(registry.obtain("k").tryLock(1, TimeUnit.SECONDS));
        assertEquals(lock, registry.obtain("k"));
        assertEquals(locks.lock("shop:k").hold().token(), server.holder("shop:k", "token"));
        lock.unlock();
        assertFalse(supplyAsync(lock::tryLock, others).join());
        runAsync(() -> assertThrows(IllegalStateException.class, lock::unlock), others)
                .join();
        lock.unlock();
        expectFree();
        assertThrows(IllegalStateException.class, lock::unlock);
    }

    @Test
    void aLockExpiresAndMustThenBeUnlocked() {
        lock.lock(Duration.ofSeconds(1));
        expectFree();
        assertThrows(CannotAcquireLockException.class, lock::tryLock);
        assertThrows(IllegalStateException.class, () -> registry.renewLock("k"));
        assertThrows(ConcurrentModificationException.class, lock::unlock);
        assertTrue(lock.tryLock());
        lock.unlock();
    }

    @Test
    void theServerStoresTheWholeTime() {
        lock.lock(Duration.ofHours(1));
        assertTrue(restMs() > 3_000_000 && restMs() <= 3_600_000);
        registry.renewLock("k", Duration.ofHours(2));
        eventually("the renewal is stored", () -> restMs() > 7_000_000);
        lock.unlock();
        expectFree();
    }

    @Test
    void enteringAgainAndRenewLockMoveTheEndOfAShortLease() throws InterruptedException {
        var registry = new FencedLockRegistry(
                locks, "shop", Duration.ofSeconds(60), LockOptions.defaults().withShortLeases());
        DistributedLock lock = registry.obtain("k");
        lock.lock(Duration.ofSeconds(5));
        assertTrue(restMs() <= 5000);
        assertTrue(lock.tryLock(Duration.ZERO, Duration.ofSeconds(15)));
        lock.unlock();
        eventually("the lease is longer", () -> restMs() > 5000);
        runAsync(() -> registry.renewLock("k", Duration.ofDays(100)), others).join();
        eventually("the lease is longer again", () -> restMs() > 15_000);
        assertTrue(restMs() <= 30_000);
        lock.unlock();
        assertThrows(IllegalStateException.class, () -> registry.renewLock("k"));
    }

    @Test
    void aRenewalSchedulerKeepsALockBeyondItsTime() {
        registry.setRenewalTaskScheduler(new SimpleAsyncTaskScheduler());
        lock.lock(Duration.ofSeconds(4));
        eventually("the time is over", () -> (Long) server.holder("shop:k", "held-ms") > 4100);
        assertTrue(restMs() <= 4000);
        lock.unlock();
    }

    @Test
    void thousandsOfHeldLocksStayApart() {
        List<String> names = IntStream.range(0, 2000).mapToObj(i -> "n" + i).toList();
        for (String name : names) registry.obtain(name).lock(Duration.ofHours(1));
        registry.expireUnusedOlderThan(0);
        assertEquals(names.size(), server.redis().dbsize());
        assertFalse(supplyAsync(registry.obtain("n0")::tryLock, others).join());
        for (String name : names) registry.obtain(name).unlock();
        eventually("all are free", () -> server.redis().dbsize() == 0);
    }

    @Test
    void anUnlockThatRacesWithRenewalLeavesNothing() throws Exception {
        Callable<Integer> turns = () -> {
            for (int turn = 0; turn < 50; turn++) {
                lock.lock();
                Future<?> renewal = others.submit(() -> {
                    try {
                        registry.renewLock("k");
                    } catch (IllegalStateException e) {
                        // The unlock came first.
                    }
                });
                server.redis().ping();
                lock.unlock();
                renewal.get();
            }
            return 50;
        };
        for (Future<Integer> done : others.invokeAll(List.of(turns, turns, turns))) assertEquals(50, done.get());
        expectFree();
    }

    @Test
    void aDeadlockEndsATimedWaitAtOnce() throws Exception {
        Lock second = registry.obtain("second");
        lock.lock();
        Future<?> rival = others.submit(() -> {
            registry.executeLocked("second", () -> registry.executeLocked("k", () -> {}));
            return null;
        });
        server.expectWaiters("shop:k", 1);
        assertFalse(second.tryLock(1, TimeUnit.HOURS));
        assertThrows(CannotAcquireLockException.class, second::lock);
        lock.unlock();
        rival.get();
    }

    @Test
    void aLeaderThatLosesItsLockStepsDownBeforeItLeadsAgain() throws InterruptedException {
        BlockingQueue<AbstractLeaderEvent> events = new LinkedBlockingQueue<>();
        var election = new LockRegistryLeaderInitiator(registry);
        election.setApplicationEventPublisher(event -> events.add((AbstractLeaderEvent) event));
        election.setHeartBeatMillis(20);
        election.start();
        try {
            assertEquals(OnGrantedEvent.class, events.take().getClass());
            Object token = server.holder("shop:leader", "token");
            server.redis().del("shop:leader");
            eventually("the leader steps down", () -> !events.isEmpty());
            assertEquals(OnRevokedEvent.class, events.take().getClass());
            assertEquals(OnGrantedEvent.class, events.take().getClass());
            assertNotEquals(token, server.holder("shop:leader", "token"));
        } finally {
            election.stop();
        }
        assertEquals(OnRevokedEvent.class, events.take().getClass());
        expectFree();
    }

    @Test
    void aThreadThatLosesItsLockWhileItEntersAgainRequestsNoNewOne() {
        lock.lock(Duration.ofSeconds(5));
        server.call("ACL", "SETUSER", "default", "-lock.extend");
        assertThrows(CannotAcquireLockException.class, lock::tryLock);
        assertEquals(1, server.calls("lock.acquire"));
    }

    @Test
    void theOldRegistryAndOursExcludeEachOther() throws InterruptedException {
        var factory = new LettuceConnectionFactory("127.0.0.1", server.port);
        factory.start();
        var oldRegistry = new RedisLockRegistry(factory, "shop");
        try {
            Lock old = oldRegistry.obtain("k");
            old.lock();
            assertFalse(lock.tryLock(100, TimeUnit.MILLISECONDS));
            old.unlock();
            lock.lock();
            assertThrows(CannotAcquireLockException.class, old::tryLock);
            lock.unlock();
        } finally {
            oldRegistry.destroy();
            factory.destroy();
        }
    }

    @Test
    void badInputAndClosedLocksAreErrors() {
        assertThrows(IllegalArgumentException.class, () -> registry.obtain(42));
        assertThrows(IllegalArgumentException.class, () -> new FencedLockRegistry(locks, "shop", Duration.ZERO));
        locks.close();
        assertThrows(CannotAcquireLockException.class, lock::lock);
    }

    private long restMs() {
        return (Long) server.holder("shop:k", "ttl-ms");
    }

    private void expectFree() {
        eventually("no lock is held", () -> server.redis().dbsize() == 0);
    }
}
