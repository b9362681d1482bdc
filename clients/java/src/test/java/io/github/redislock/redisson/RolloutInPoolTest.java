package io.github.redislock.redisson;

import static io.github.redislock.CommonPool.expectNoOtherTask;
import static io.github.redislock.CommonPool.expectNoOtherTaskInRounds;
import static io.github.redislock.CommonPool.interleave;
import static io.github.redislock.Server.eventually;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.Locks;
import io.github.redislock.Server;
import io.github.redislock.redisson.RedissonLocks.Stage;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;
import org.redisson.Redisson;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RReadWriteLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** Uses the stage BOTH in the common pool. It also runs with the oldest Redisson. */
@Isolated
@SuppressWarnings("LockNotBeforeTry") // Each test has its own keys.
class RolloutInPoolTest {
    @AutoClose
    private static final Server SERVER = new Server();

    private static final Locks LOCKS = Locks.connect(SERVER.uri());
    private static final RedissonClient OLD = Redisson.create(RedissonLocksTest.configOf(SERVER));

    @AutoClose("shutdown")
    private static final RedissonClient BOTH = RedissonLocks.wrap(OLD, LOCKS, Stage.BOTH);

    @Test
    void theCheckOfTheDatabaseRunsNoOtherTask() throws Exception {
        try (Locks elsewhere = Locks.connect(SERVER.uri() + "/1")) {
            expectNoOtherTaskInRounds(() ->
                    assertThrows(IllegalArgumentException.class, () -> RedissonLocks.wrap(OLD, elsewhere, Stage.BOTH)));
        }
    }

    @Test
    void noMethodOfALockRunsAnotherTask() throws Exception {
        RFencedLock fenced = BOTH.getFencedLock("fenced");
        RLock reader = BOTH.getReadWriteLock("read").readLock();
        expectNoOtherTaskInRounds(() -> {
            for (RLock lock : List.of(fenced, reader, BOTH.getFairLock("fair"), BOTH.getSpinLock("spin"))) {
                lock.lock();
                assertTrue(lock.tryLock(1, HOURS));
                assertEquals(2, lock.getHoldCount());
                assertTrue(lock.remainTimeToLive() > 0);
                lock.unlock();
                assertTrue(lock.forceUnlock());
                assertThrows(IllegalMonitorStateException.class, lock::unlock);
                assertFalse(lock.isLocked());
            }
            assertEquals(fenced.lockAndGetToken(), fenced.getToken());
            fenced.unlockAsync().get();
        });
    }

    @Test
    void anotherTaskInTheHoldersThreadNeitherEntersNorFreesALock() throws Exception {
        RLock lock = BOTH.getLock("interleaved");
        interleave(meanwhile -> {
            lock.lock();
            meanwhile.accept(() -> {
                assertThrows(RedisException.class, lock::lock);
                assertThrows(RedisException.class, lock::isHeldByCurrentThread);
                assertThrows(RedisException.class, lock::unlock);
            });
            assertEquals(1, lock.getHoldCount());
            lock.unlock();
        });
    }

    @Test
    void anOldReaderIsNoWriter() throws Exception {
        OLD.getReadWriteLock("mode").readLock().lock(1, HOURS);
        RReadWriteLock both = BOTH.getReadWriteLock("mode");
        expectNoOtherTask(() -> {
            assertTrue(both.readLock().isLocked());
            assertFalse(both.writeLock().isLocked());
        });
    }

    @Test
    void anErrorOfTheServerKeepsItsType() throws Exception {
        SERVER.redis().set("text", "");
        expectNoOtherTask(() -> assertThrows(RedisException.class, BOTH.getLock("text")::lock));
    }

    @Test
    void aWaitThatCannotSubscribeInTimeReturnsFalse() throws Exception {
        Config config = RedissonLocksTest.configOf(SERVER);
        config.useSingleServer().setSubscriptionConnectionPoolSize(1).setSubscriptionsPerConnection(1);
        RedissonClient full = RedissonLocks.wrap(Redisson.create(config), Locks.connect(SERVER.uri()), Stage.BOTH);
        try {
            full.getTopic("news").addListener(String.class, (channel, message) -> {});
            OLD.getLock("taken").lock(1, HOURS);
            expectNoOtherTask(() -> assertFalse(full.getLock("taken").tryLock(300, MILLISECONDS)));
        } finally {
            full.shutdown();
        }
    }

    @Test
    void anInterruptEndsAWaitAndLeavesNoLock() throws Exception {
        OLD.getLock("ends").lock(1, HOURS);
        expectNoOtherTask(() -> {
            whenWaiting("ends", Thread.currentThread()::interrupt);
            assertThrows(InterruptedException.class, BOTH.getLock("ends")::lockInterruptibly);
        });
        OLD.getLock("ends").unlock();
        eventually("Redisson has ended its wait", () -> !isAwaited("ends"));
        eventually("both locks are free", () -> SERVER.redis().exists("ends", "ends:redis-lock") == 0);
    }

    @Test
    void lockOutlastsAnInterrupt() throws Exception {
        OLD.getLock("lasts").lock(1, HOURS);
        expectNoOtherTask(() -> {
            Thread waiter = Thread.currentThread();
            whenWaiting("lasts", () -> {
                waiter.interrupt();
                OLD.getLock("lasts").forceUnlock();
            });
            BOTH.getLock("lasts").lock();
            BOTH.getLock("lasts").unlock();
            assertTrue(Thread.interrupted());
        });
        assertEquals(0, SERVER.redis().exists("lasts"));
    }

    @Test
    void theLockBelongsToTheCallersThread() throws Exception {
        var callerId = new AtomicLong();
        expectNoOtherTask(() -> {
            callerId.set(Thread.currentThread().threadId());
            BOTH.getLock("owned").lock(1, HOURS);
        });
        assertTrue(OLD.getLock("owned").isHeldByThread(callerId.get()));
    }

    @Test
    void theShutdownEndsAWait() throws Exception {
        RedissonClient plain = Redisson.create(RedissonLocksTest.configOf(SERVER));
        RedissonClient both = RedissonLocks.wrap(plain, Locks.connect(SERVER.uri()), Stage.BOTH);
        OLD.getLock("shutdown").lock(1, HOURS);
        expectNoOtherTask(() -> {
            whenWaiting("shutdown", both::shutdown);
            assertThrows(RuntimeException.class, both.getLock("shutdown")::lock);
        });
    }

    private static void whenWaiting(String key, Runnable action) {
        var thread = new Thread(() -> {
            eventually("the caller waits for Redisson's lock", () -> isAwaited(key) && awaitsMessage());
            action.run();
        });
        thread.start();
    }

    /** Redisson sends a request after it has subscribed. An interrupt at that moment gives a RedisException. */
    private static boolean awaitsMessage() {
        return Thread.getAllStackTraces().entrySet().stream()
                .filter(thread -> thread.getKey().getName().equals("redis-lock-call"))
                .flatMap(thread -> Arrays.stream(thread.getValue()))
                .anyMatch(frame -> frame.getClassName().equals(Semaphore.class.getName()));
    }

    private static boolean isAwaited(String key) {
        return !SERVER.redis().pubsubChannels("redisson*{" + key + "}").isEmpty();
    }
}
