package io.github.redislock.redisson;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.Hold;
import io.github.redislock.Locks;
import io.github.redislock.Log;
import io.github.redislock.Proxy;
import io.github.redislock.Server;
import io.github.redislock.redisson.RedissonLocks.Stage;
import java.lang.module.ModuleDescriptor.Version;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.redisson.Redisson;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.client.RedisTimeoutException;
import org.redisson.config.Config;

/** Has one client for each stage of a service that moves from Redisson. It also runs with the oldest Redisson. */
@SuppressWarnings("LockNotBeforeTry") // Each test frees its locks.
class RolloutTest {
    private static final String OUR_KEY = "k:redis-lock";

    @AutoClose
    private static final Server SERVER = new Server();

    @AutoClose("shutdown")
    private static final RedissonClient OLD = Redisson.create(RedissonLocksTest.configOf(SERVER));

    private static final Locks LOCKS_OF_BOTH = Locks.connect(SERVER.uri());

    @AutoClose("shutdown")
    private static final RedissonClient BOTH = start(LOCKS_OF_BOTH, Stage.BOTH);

    @AutoClose("shutdown")
    private static final RedissonClient NEW_ONLY = start(Locks.connect(SERVER.uri()), Stage.NEW_ONLY);

    @AutoClose("shutdownNow")
    private final ExecutorService others = Executors.newCachedThreadPool();

    private final RFencedLock lock = BOTH.getFencedLock("k");

    /** The tests share a server, so the locks of one that has failed would stop all later ones. */
    @BeforeEach
    void removeLeftovers() {
        SERVER.redis().del("k", OUR_KEY);
    }

    @AfterEach
    void expectFree() {
        eventually("both locks are free", () -> SERVER.redis().exists("k", OUR_KEY) == 0);
    }

    @Test
    void aServiceMovesUnderLoadWithoutASecondHolder() throws Exception {
        var holders = new AtomicInteger();
        for (List<RedissonClient> instances : List.of(List.of(OLD, BOTH), List.of(BOTH, NEW_ONLY))) {
            var threads = new ArrayList<Callable<Integer>>();
            for (RedissonClient instance : instances) {
                threads.add(() -> mostHolders(instance.getLock("k"), -1, holders));
                threads.add(() -> mostHolders(instance.getLock("k"), 600, holders));
            }
            for (Future<Integer> most : others.invokeAll(threads)) assertEquals(1, most.get());
        }
    }

    @Test
    void eachMethodTakesBothLocksWithItsLease() throws Throwable {
        expectBoth(30, lock::lock);
        expectBoth(30, () -> lock.lock(-1, null));
        expectBoth(30, lock::lockInterruptibly);
        expectBoth(30, lock::tryLock);
        expectBoth(30, () -> lock.tryLock(1, HOURS));
        expectBoth(30, lock::lockAndGetToken);
        expectBoth(600, () -> lock.lock(600, SECONDS));
        expectBoth(600, () -> lock.lockInterruptibly(600, SECONDS));
        expectBoth(600, () -> lock.tryLock(0, 600, SECONDS));
        expectBoth(600, () -> lock.tryLockAndGetToken(20, 600, SECONDS));
    }

    @Test
    void aRefusalOfEitherLockLeavesNothing() throws InterruptedException {
        for (RLock rival : List.of(OLD.getLock("k"), NEW_ONLY.getLock("k"))) {
            rival.lock();
            assertTrue(lock.isLocked());
            assertFalse(lock.tryLock());
            assertFalse(lock.tryLock(10, 600_000, MILLISECONDS));
            assertNull(lock.tryLockAndGetToken(10, MILLISECONDS));
            rival.unlock();
            expectFree();
        }
    }

    @Test
    void aWaitThatEndsWhileRedissonSubscribesGivesNoToken() throws Exception {
        try (var proxy = new Proxy(SERVER.port)) {
            Config config = RedissonLocksTest.configOf(SERVER);
            config.useSingleServer().setAddress(proxy.uri());
            RedissonClient slow = RedissonLocks.wrap(Redisson.create(config), Locks.connect(SERVER.uri()), Stage.BOTH);
            try {
                OLD.getLock("k").lock();
                proxy.delays.set("SUBSCRIBE");
                // On a busy machine, a wait can end before the subscription begins.
                eventually("Redisson has subscribed", () -> {
                    assertNull(slow.getFencedLock("k").tryLockAndGetToken(300, MILLISECONDS));
                    return proxy.delays.get() == null;
                });
            } finally {
                OLD.getLock("k").unlock();
                slow.shutdown();
            }
        }
    }

    @Test
    void aLongWaitThrowsIfRedissonCannotSubscribeAndAShortOneWarns() {
        Config config = RedissonLocksTest.configOf(SERVER);
        config.useSingleServer().setSubscriptionConnectionPoolSize(1).setSubscriptionsPerConnection(1);
        RedissonClient full = RedissonLocks.wrap(Redisson.create(config), Locks.connect(SERVER.uri()), Stage.BOTH);
        try {
            OLD.getLock("k").lock();
            full.getTopic("news").addListener(String.class, (channel, message) -> {});
            RFencedLock waiter = full.getFencedLock("k");
            assertThrows(RedisTimeoutException.class, () -> waiter.tryLockAndGetToken(15, SECONDS));
            if (!throwsAfterShortWait()) return;
            String warning = "the wait has ended while Redisson subscribed";
            long before = Log.count(warning);
            eventually("a short wait has warned", () -> {
                assertNull(waiter.tryLockAndGetToken(300, MILLISECONDS));
                return Log.count(warning) > before;
            });
        } finally {
            OLD.getLock("k").unlock();
            full.shutdown();
        }
    }

    /** From 4.9 on, Redisson itself returns null, so the package has no error to turn into a warning. */
    private static boolean throwsAfterShortWait() {
        var version = Version.parse(System.getProperty("redisson.version"));
        return version.compareTo(Version.parse("4.9")) < 0;
    }

    /** The key is not that of the other tests, because Redisson's last request can still be under way. */
    @Test
    void anInterruptDuringTheWaitForRedissonFreesOurLock() {
        OLD.getLock("busy").lock(1, HOURS);
        Future<?> waiter = others.submit(() -> BOTH.getLock("busy").tryLock(2, 1, HOURS));
        eventually("our lock is held", () -> SERVER.redis().exists("busy:redis-lock") == 1);
        waiter.cancel(true);
        eventually("our lock is free", () -> SERVER.redis().exists("busy:redis-lock") == 0);
    }

    @Test
    void lockAndUnlockWorkInAnInterruptedThread() {
        Thread.currentThread().interrupt();
        lock.lock();
        lock.unlock();
        assertTrue(Thread.interrupted());
    }

    @Test
    void ourLockIsTakenAgainIfItsLeaseEndsDuringTheWaitForRedisson() throws Exception {
        OLD.getLock("k").lock();
        long requests = SERVER.calls("lock.acquire");
        Future<Boolean> waiter = others.submit(() -> lock.tryLock(3600, 3, SECONDS) && lock.isHeldByCurrentThread());
        eventually("a turn is longer than the lease", () -> SERVER.calls("lock.acquire") >= requests + 2);
        eventually("our lock is held", () -> SERVER.redis().exists(OUR_KEY) == 1);
        eventually("our lease has ended", () -> SERVER.redis().exists(OUR_KEY) == 0);
        OLD.getLock("k").unlock();
        assertTrue(waiter.get());
        lock.forceUnlock();
    }

    @Test
    void aNestedCallRetakesNeitherLock() {
        for (String key : List.of("k", OUR_KEY)) {
            lock.lock();
            Hold ours = LOCKS_OF_BOTH.lock(OUR_KEY).hold();
            SERVER.redis().del(key);
            if (key.equals(OUR_KEY)) ours.lost().join();
            assertThrows(RedisException.class, lock::lock);
            assertThrows(IllegalMonitorStateException.class, lock::unlock);
            expectFree();
        }
    }

    @Test
    void aWriterThatWaitsForAnOldReaderLetsOtherReadersPass() throws Exception {
        OLD.getReadWriteLock("k").readLock().lock(1, HOURS);
        RLock writer = BOTH.getReadWriteLock("k").writeLock();
        expectAReaderToPass(others.submit(() -> lockAndUnlock(writer)));
    }

    @Test
    void aWriterThatHasLostRedissonsLockAndEntersAgainLetsReadersPass() throws Exception {
        RLock writer = BOTH.getReadWriteLock("k").writeLock();
        expectAReaderToPass(others.submit(() -> {
            writer.lock(1, HOURS);
            SERVER.redis().del("k");
            OLD.getReadWriteLock("k").readLock().lock(1, HOURS);
            writer.lock(1, HOURS);
            writer.unlock();
            assertThrows(IllegalMonitorStateException.class, writer::unlock);
        }));
    }

    @Test
    void theLossOfOneLockFreesTheOther() {
        for (String key : List.of("k", OUR_KEY)) {
            lock.lock();
            lock.lock();
            assertEquals(2, lock.getHoldCount());
            SERVER.redis().del(key);
            eventually("the holder hears of it", () -> !lock.isHeldByCurrentThread());
            expectFree();
            if (key.equals(OUR_KEY)) assertThrows(RedisException.class, lock::lock); // for the outer caller

            lock.lock();
            SERVER.redis().del(key);
            assertThrows(IllegalMonitorStateException.class, lock::unlock);
            expectFree();
        }
    }

    @Test
    void unlockAsyncAndForceUnlockFreeBothLocks() throws Exception {
        lock.lock();
        lock.unlockAsync().get();
        expectFree();
        Future<Void> second = lock.unlockAsync();
        assertInstanceOf(
                IllegalMonitorStateException.class,
                assertThrows(ExecutionException.class, second::get).getCause());
        lock.lock(1, HOURS);
        assertTrue(CompletableFuture.supplyAsync(lock::forceUnlock, others).join());
    }

    @Test
    void readersOfAllStagesShareAndKeepWritersOut() {
        RLock reader = BOTH.getReadWriteLock("k").readLock();
        reader.lock();
        for (RedissonClient other : List.of(OLD, NEW_ONLY)) {
            assertFalse(other.getReadWriteLock("k").writeLock().tryLock());
            assertTrue(other.getReadWriteLock("k").readLock().tryLock());
            other.getReadWriteLock("k").readLock().unlock();
        }
        reader.unlock();
    }

    @Test
    void tokensContinueThoseOfRedisson() {
        RFencedLock old = OLD.getFencedLock("k");
        long token = old.lockAndGetToken();
        old.unlock();
        assertEquals(token + 1, lock.lockAndGetToken());
        assertEquals(token + 1, lock.getToken());
        lock.unlock();
    }

    private static RedissonClient start(Locks locks, Stage stage) {
        return RedissonLocks.wrap(Redisson.create(RedissonLocksTest.configOf(SERVER)), locks, stage);
    }

    private static void lockAndUnlock(RLock lock) {
        lock.lock();
        lock.unlock();
    }

    /** An old reader keeps the writer waiting until the other reader is done, as if it needed a lock of that one. */
    private void expectAReaderToPass(Future<?> writer) throws Exception {
        eventually("the writer has our lock", () -> SERVER.redis().exists(OUR_KEY) == 1);
        others.submit(() -> lockAndUnlock(BOTH.getReadWriteLock("k").readLock()))
                .get(60, SECONDS);
        assertFalse(writer.isDone());
        OLD.getReadWriteLock("k").readLock().forceUnlock();
        writer.get(60, SECONDS);
    }

    private static int mostHolders(RLock lock, long leaseSeconds, AtomicInteger holders) {
        int most = 0;
        for (int turn = 0; turn < 40; turn++) {
            lock.lock(leaseSeconds, SECONDS);
            most = Math.max(most, holders.incrementAndGet());
            SERVER.redis().ping();
            holders.decrementAndGet();
            lock.unlock();
        }
        return most;
    }

    /** Redisson's key stays a hash, so the scripts of its watchdog never meet a key of ours. */
    private void expectBoth(long seconds, Executable enter) throws Throwable {
        enter.execute();
        assertEquals("hash", SERVER.redis().type("k"));
        for (long restMs : List.of(SERVER.redis().pttl("k"), (Long) SERVER.holder(OUR_KEY, "ttl-ms"))) {
            assertTrue(restMs <= seconds * 1000 + 1 && restMs > (seconds - 25) * 1000, restMs + " ms");
        }
        lock.unlock();
        expectFree();
    }
}
