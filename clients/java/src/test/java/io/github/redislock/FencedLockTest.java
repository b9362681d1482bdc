package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

@NullUnmarked
@SuppressWarnings("LockNotBeforeTry") // The server of a test ends with its locks.
class FencedLockTest extends Scene {
    private final FencedLock lock = locks.lock("k", LONG);
    private final FencedLock read = locks.readWriteLock("k", LONG).readLock();

    @Test
    void theClientCountsTheEntries() throws Exception {
        lock.lock();
        assertTrue(locks.lock("k").tryLock());
        assertEquals(locks.lock("k"), lock);
        assertNotEquals(read, lock);
        assertEquals(2, lock.getHoldCount());
        assertFalse(new Task<>(lock::tryLock).get());
        var stranger = new Task<>(() -> assertThrows(IllegalMonitorStateException.class, lock::unlock));
        stranger.get();
        lock.unlock();
        assertTrue(lock.isLocked() && !read.isLocked());
        assertTrue(lock.remaining().compareTo(Duration.ofMinutes(5)) > 0);
        locks.lock("k").unlock();
        expectFree("k");
        assertEquals(2, server.calls("lock.acquire"));
        assertFalse(lock.isLocked());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void oppositeOrdersGetADeadlockError() throws Exception {
        FencedLock other = locks.lock("other");
        lock.lock();
        var task = new Task<>(() -> {
            other.lock();
            lock.lock();
            lock.unlock();
            other.unlock();
            return true;
        });
        server.expectWaiters("k", 1);
        assertThrows(DeadlockException.class, () -> other.tryLock(100, SECONDS));
        lock.unlock();
        assertTrue(task.get());
    }

    @Test
    void aWaitThatHasEndedDoesNotCostTheThreadItsOwner() throws Exception {
        lock.lock();
        take("other");
        assertFalse(locks.lock("other").tryLock(200, MILLISECONDS));
        server.expectWaiters("other", 0);
        free("other");
        locks.lock("other").lock();
        assertEquals(server.holder("k", "owner"), server.holder("other", "owner"));
    }

    @Test
    void onlyTheInterruptibleMethodsEndAtAnInterrupt() throws Exception {
        take("k");
        var patient = new Task<>(() -> {
            lock.lock();
            lock.unlock();
            return Thread.interrupted();
        });
        var hasty = new Task<>(() -> lock.tryLock(100, SECONDS));
        server.expectWaiters("k", 2);
        patient.thread.interrupt();
        hasty.thread.interrupt();
        assertInstanceOf(
                InterruptedException.class,
                assertThrows(ExecutionException.class, hasty::get).getCause());
        server.expectWaiters("k", 1);
        free("k");
        assertTrue(patient.get());
        expectFree("k");
    }

    @Test
    void theLockOfADeadThreadExpires() throws Exception {
        FencedLock shortLock = locks.lock("k", SHORT);
        Hold hold = new Task<>(() -> shortLock.tryLock() ? shortLock.hold() : null).get();
        assertTrue(hold.lost().get().getMessage().contains("its thread has ended"));
        expectFree("k");
    }

    @Test
    void enteringAgainExtendsAFixedLease() throws Exception {
        assertTrue(lock.tryLock(0, 4, SECONDS));
        long token = lock.hold().token();
        Thread.sleep(2200);
        assertTrue(lock.tryLock(0, 4, SECONDS));
        assertTrue(lock.tryLock(0, 10, MILLISECONDS));
        Thread.sleep(2200);
        assertEquals(3, lock.getHoldCount());
        assertEquals(token, server.holder("k", "token"));
        expectFree("k");
        assertFalse(lock.isHeldByCurrentThread());
        assertThrows(LockLostException.class, lock::unlock);
    }

    private void lose() {
        Hold hold = lock.hold();
        server.redis().del("k");
        hold.lost().join();
    }

    @Test
    void theFirstCallAfterALossThrowsAndTheNextLocks() {
        for (Executable call : List.<Executable>of(lock::lock, lock::tryLock, read::lock)) {
            assertTrue(lock.tryLock());
            lose();
            for (int name = 0; name < 100; name++) locks.lock("n" + name, LONG).lock(); // causes a sweep
            assertThrows(LockLostException.class, call);
            assertThrows(LockLostException.class, lock::lockAgain);
        }
    }

    @Test
    void theQuestionsOfANestedCallHideNoLossFromTheOuterOne() {
        lock.lock();
        lock.lock();
        lose();
        assertFalse(lock.isHeldByCurrentThread());
        assertEquals(0, lock.getHoldCount());
        assertThrows(LockLostException.class, lock::unlock);
        assertThrows(LockLostException.class, lock::lock);
    }

    @Test
    void aLostFixedLeaseAndAnOwnForceUnlockNeedNoUnlock() {
        lock.lock(600, SECONDS);
        lose();
        assertThrows(LockLostException.class, lock::lockAgain);
        assertTrue(lock.tryLock());
        long token = lock.hold().token();
        assertTrue(lock.forceUnlock());
        assertTrue(lock.tryLock());
        assertTrue(lock.hold().token() > token);
        lock.unlock();
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void forceUnlockInAnotherThreadEndsTheHoldWithoutANotification() throws Exception {
        server.call("ACL", "SETUSER", "default", "resetchannels");
        lock.lock();
        Hold dead = lock.hold();
        locks.lock("other", LONG).lock();
        assertTrue(new Task<>(lock::forceUnlock).get());
        assertFalse(dead.isHeld());
        assertThrows(LockLostException.class, lock::unlock);
        assertTrue(lock.tryLock() && locks.lock("other").isHeldByCurrentThread());
        assertEquals(server.holder("k", "token"), lock.hold().token());
    }

    private void takeAndEvict() {
        take("k");
        server.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "1");
        eventually("the lock is evicted", () -> server.redis().exists("k") == 0);
        server.call("CONFIG", "SET", "maxmemory", "0");
    }

    @Test
    void forceUnlockFreesAHoldThatTheServerHasEvicted() {
        takeAndEvict();
        assertTrue(lock.forceUnlock());
        assertTrue(lock.tryLock());
    }

    @Test
    void forceUnlockBreaksNoHoldOfAWaiterThatItHasServed() {
        takeAndEvict();
        server.call("LOCK.ACQUIRE", "k", "first", "600000", "QUEUE", "600000");
        server.call("LOCK.ACQUIRE", "k", "second", "600000", "QUEUE", "600000");
        assertTrue(lock.forceUnlock());
        eventually("a waiter has the lock", () -> server.redis().exists("k") == 1);
        assertEquals("first", server.holder("k", "owner"));
    }

    @Test
    void thousandsOfHeldNamesAreAllRemembered() {
        for (int name = 0; name < 5000; name++) locks.lock("n" + name, LONG).lock();
        assertEquals(5000, server.redis().dbsize());
        assertEquals(server.holder("n0", "owner"), server.holder("n127", "owner"));
        assertNotEquals(server.holder("n0", "owner"), server.holder("n128", "owner"));
        for (int name = 0; name < 5000; name++) locks.lock("n" + name).unlock();
        eventually("all are free", () -> server.redis().dbsize() == 0);
    }

    @Test
    void aReleaseThatRacesWithAnExtensionIsNoLoss() {
        for (int turn = 0; turn < 1000; turn++) {
            lock.lock();
            Lease lease = lock.hold().lease;
            var woken = CompletableFuture.runAsync(lease::wake, lease.request.router.loop::run);
            // Without this wait, the release can come first in each turn, and then no extension is sent.
            if (turn % 2 == 0) woken.join();
            lock.unlock();
        }
        assertTrue(server.calls("lock.extend") > 0);
    }

    @Test
    void aReaderThatEntersAgainLeavesNoExtension() throws Exception {
        FencedLock reader = locks.readWriteLock("k", SHORT).readLock();
        reader.lock();
        reader.lock();
        assertTrue(reader.isLocked());
        assertThrows(NestedLockException.class, lock::lock);
        assertFalse(lock.tryLock(100, SECONDS));
        reader.unlock();
        reader.unlock();
        expectFree("k");
        Thread.sleep(500);
        long extensions = server.calls("lock.extend");
        Thread.sleep(1500);
        assertEquals(extensions, server.calls("lock.extend"));
    }

    @Test
    void aWriterBecomesAReaderAndNoWriterGetsInBetween() throws Exception {
        lock.lock();
        long token = lock.hold().token();
        var reader = locks.acquireAsync(List.of("k"), LONG.withShared());
        server.expectWaiters("k", 1);
        var writer = locks.acquireAsync("k");
        server.expectWaiters("k", 2);
        read.lock();
        lock.unlock();
        reader.get().close();
        eventually("the reader has its new token", () -> read.hold().token() > token);
        assertEquals(0L, server.call("LOCK.FENCE", "k", token));
        assertEquals(1L, read.hold().guard("INCR", "n"));
        assertFalse(writer.isDone());
        read.unlock();
        writer.get().close();
    }

    @Test
    void aWriteDuringASlowChangeGetsTheNewToken() {
        lock.lock();
        read.lock();
        server.call("CLIENT", "PAUSE", 1500, "WRITE");
        lock.unlock();
        assertEquals(1L, read.hold().guard("INCR", "n"));
        read.unlock();
    }

    @Test
    void aChangeWhoseReplyIsLostIsRepeated() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        FencedReadWriteLock both = closeLater(Locks.connect(proxy.uri())).readWriteLock("k", SHORT);
        both.writeLock().lock();
        both.readLock().lock();
        proxy.losesReplyTo.set("LOCK.CHANGE");
        both.writeLock().unlock();
        Thread.sleep(4500);
        assertEquals("shared", server.info("k", "mode"));
        assertEquals(both.readLock().hold().token(), server.holder("k", "token"));
        both.readLock().unlock();
        expectFree("k");
    }

    @Test
    void withoutChangeTheReaderStaysExclusive() {
        server.call("ACL", "SETUSER", "default", "-lock.change");
        lock.lock();
        read.lock();
        lock.unlock();
        assertEquals("exclusive", server.info("k", "mode"));
        assertFalse(lock.isHeldByCurrentThread());
        read.unlock();
        expectFree("k");
    }
}
