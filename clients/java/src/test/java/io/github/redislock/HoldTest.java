package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.ref.WeakReference;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

@NullUnmarked
class HoldTest extends Scene {
    @Test
    void guardReturnsEachKindOfReplyAndKeepsText() throws Exception {
        String key = "{ä🔒} x";
        try (Hold hold = locks.acquire(key, LONG.withName("näme\ud800"))) {
            assertEquals(server.holder(key, "token"), hold.token());
            assertTrue(server.holder(key, "owner").toString().matches(".+:\\d+:näme\\?:\\p{XDigit}{16}"));
            assertEquals("OK", hold.guard("SET", "text", "grüße 🔒"));
            assertEquals("grüße 🔒", server.redis().get("text"));
            assertEquals(2L, hold.guard("RPUSH", "list", 1.5, new byte[] {'x'}));
            assertEquals(List.of("1.5", "x"), hold.guard("LPOP", "list", 2));
            assertNull(hold.guard("LPOP", "list"));
            assertNull(hold.guard("LPOP", "list", 2));
            hold.guard("RPUSH", "list", "");
            assertEquals(List.of("list", List.of("")), hold.guard("LMPOP", 1, "list", "LEFT"));
            assertTrue(assertThrows(LockException.class, () -> hold.guard("INCR", "text"))
                    .getMessage()
                    .contains("not an integer"));
            assertThrows(IllegalArgumentException.class, () -> hold.guard("SET", "text", List.of()));
            assertTrue(hold.isHeld());
        }
    }

    @Test
    void badOptionsAreRefusedAndSendNothing() throws Exception {
        assertThrows(IllegalArgumentException.class, () -> DEFAULTS.withTtl(Duration.ofMillis(9)));
        assertThrows(IllegalArgumentException.class, () -> DEFAULTS.withWait(Duration.ofNanos(-1)));
        assertThrows(IllegalArgumentException.class, () -> DEFAULTS.withLimit(0));
        assertThrows(IllegalArgumentException.class, () -> locks.acquire(List.of(), DEFAULTS));
        assertThrows(IllegalArgumentException.class, () -> locks.acquire("\ud83d"));
        assertThrows(IllegalArgumentException.class, () -> locks.lock("\ude00\ud83d"));
        assertEquals(0, server.calls("lock.acquire"));
        Duration forever = ChronoUnit.FOREVER.getDuration();
        locks.acquire("k", DEFAULTS.withWait(forever).withAtMost(forever)).close();
    }

    @Test
    void aLossReachesTheFutureTheChecksAndClose() throws Exception {
        var error = assertThrows(LockLostException.class, () -> {
            try (Hold hold = locks.acquire("k", LONG)) {
                hold.lost().cancel(false);
                server.redis().del("k");
                assertTrue(hold.lost().get().getMessage().contains("the server no longer has it"));
                assertFalse(hold.isHeld());
                assertThrows(LockLostException.class, () -> hold.guard("SET", "data", 1));
                hold.check();
            }
        });
        assertInstanceOf(LockLostException.class, error.getSuppressed()[0]);
        assertNull(server.redis().get("data"));
    }

    @Test
    void theFutureOfALossReadsTheClock() throws Exception {
        Hold hold = locks.acquire("k", LONG.withFixedLease(Duration.ofSeconds(2)));
        var pause = new CompletableFuture<Void>();
        hold.lease.request.router.loop.run(pause::join);
        expectFree("k");
        boolean isLost = hold.lost().isDone();
        pause.complete(null);
        assertTrue(isLost);
    }

    @Test
    void aCallbackThatBlocksStopsNoOtherLock() throws Exception {
        var stuck = new CompletableFuture<Void>();
        var begun = new CountDownLatch(2);
        Runnable block = () -> {
            begun.countDown();
            stuck.join();
        };
        locks.acquire("a", LONG).lost().thenRun(block);
        take("b");
        locks.acquireAsync("b").thenRun(block);
        server.redis().del("a");
        free("b");
        begun.await();
        for (int turn = 0; turn < 20; turn++) locks.acquire("c").close();
        stuck.complete(null);
    }

    @Test
    void anyThreadClosesAnAsynchronousHold() throws Exception {
        take("k");
        var done = locks.acquireAsync("k").thenCompose(Hold::closeAsync);
        server.expectWaiters("k", 1);
        free("k");
        done.get();
        expectFree("k");
    }

    @Test
    void asynchronousWorkKeepsItsLockUntilItEndsEvenIfTheCallerGivesUp() throws Exception {
        assertEquals(
                1L,
                locks.runAsync("k", hold -> completedFuture(hold.guard("INCR", "n")))
                        .get());
        var work = new CompletableFuture<String>();
        var begun = new CompletableFuture<Hold>();
        var running = locks.runAsync(List.of("k"), LONG, hold -> {
            begun.complete(hold);
            return work;
        });
        Hold hold = begun.get();
        var waiting = locks.runAsync("k", late -> completedFuture(late.guard("INCR", "n")));
        server.expectWaiters("k", 1);
        running.cancel(false);
        waiting.cancel(false);
        server.expectWaiters("k", 0);
        assertEquals(2L, hold.guard("INCR", "n"));
        assertTrue(work.complete("done"));
        expectFree("k");
    }

    @Test
    void asynchronousWorkReportsItsErrorAndALoss() {
        var failure = new IllegalStateException();
        var throwing = locks.runAsync(List.of("k"), LONG, hold -> {
            throw failure;
        });
        assertEquals(
                failure, assertThrows(ExecutionException.class, throwing::get).getCause());
        expectFree("k");
        var losing = locks.runAsync("k", hold -> {
            server.redis().del("k");
            return hold.lost().thenCompose(loss -> CompletableFuture.failedFuture(failure));
        });
        Throwable loss = assertThrows(ExecutionException.class, losing::get).getCause();
        assertInstanceOf(LockLostException.class, loss);
        assertEquals(List.of(failure), List.of(loss.getSuppressed()));
    }

    @Test
    void aHoldThatNobodyTakesFromItsFutureExpires() throws Exception {
        long token = locks.acquireAsync(List.of("fenced"), SHORT)
                .thenApply(Hold::token)
                .get();
        var lost = locks.acquireAsync(List.of("heard"), SHORT)
                .thenApply(Hold::lost)
                .get();
        locks.acquireAsync(List.of("k"), SHORT).thenRun(() -> {}).get();
        eventually("it has expired", () -> {
            System.gc();
            LockSupport.parkNanos(500_000_000);
            return server.redis().exists("k") == 0;
        });
        assertEquals(token, server.holder("fenced", "token"));
        assertFalse(lost.isDone());
    }

    @Test
    void aCancelledFutureLeavesNothing() {
        for (int turn = 0; turn < 300; turn++) {
            var future = locks.acquireAsync(List.of("k"), LONG);
            LockSupport.parkNanos(turn * 3000L);
            if (!future.cancel(false)) future.join().close();
        }
        take("k");
        assertThrows(ExecutionException.class, locks.acquireAsync("k").orTimeout(200, MILLISECONDS)::get);
        server.expectWaiters("k", 0);
    }

    @Test
    void earlyInterruptsLeaveNoLock() throws Exception {
        // With atLeast, even a lock that was granted but never used would stay.
        LockOptions options = LONG.withAtLeast(Duration.ofMinutes(5));
        int interrupted = 0;
        for (int turn = 0; turn < 500; turn++) {
            String key = "k" + turn;
            var task = new Task<>(() -> locks.acquire(key, options));
            LockSupport.parkNanos(turn * 500L);
            task.thread.interrupt();
            try {
                task.get().closeAfter(Duration.ZERO);
            } catch (ExecutionException e) {
                assertInstanceOf(InterruptedException.class, e.getCause());
                interrupted++;
            }
        }
        assertTrue(interrupted > 0);
        eventually("no lock is left", () -> server.redis().dbsize() == 0);
    }

    @Test
    void anInterruptedThreadStillWritesAndReleases() throws Exception {
        Hold hold = locks.acquire("k", LONG);
        Thread.currentThread().interrupt();
        assertEquals(1L, hold.guard("INCR", "n"));
        hold.close();
        assertTrue(Thread.interrupted());
        expectFree("k");
    }

    @Test
    void onlyLivingHoldersOfASharedOrLimitedLockAreExtended() throws Exception {
        server.call("LOCK.ACQUIRE", "readers", "dead", 4000, "SHARED");
        try (Hold reader = locks.acquire("readers", SHORT.withShared());
                Hold permit = locks.acquire("permits", SHORT.withLimit(2))) {
            Thread.sleep(4500);
            assertEquals(1L, server.info("readers", "holders"));
            assertEquals(reader.token(), server.holder("readers", "token"));
            assertEquals(permit.token(), server.holder("permits", "token"));
            assertEquals(2L, server.info("permits", "limit"));
        }
    }

    @Test
    void aFixedLeaseCapsAShortOne() throws Exception {
        server.redis().configSet("redislock.max-ttl-ms", "5000");
        locks.acquire("hours", SHORT.withAtMost(Duration.ofHours(25))).close();
        long start = System.nanoTime();
        Hold hold = locks.acquire("k", SHORT.withAtMost(Duration.ofSeconds(6)));
        assertTrue((Long) server.holder("k", "ttl-ms") <= 4000);
        assertTrue(hold.lost().get().getMessage().contains("its fixed lease has ended"));
        assertTrue(System.nanoTime() - start > 5.9e9);
        expectFree("k");
        assertFalse(hold.extend(Duration.ofHours(1)));
    }

    @Test
    void aFixedLeaseIsStoredWholeAndOutlastsClose() throws Exception {
        Hold hold = locks.acquire("k", SHORT.withFixedLease(Duration.ofHours(1)));
        assertEquals(1, hoursLeft("k"));
        assertTrue(hold.extend(Duration.ofHours(3)));
        eventually("the later end is stored", () -> hoursLeft("k") == 3);
        locks.lock("thread", SHORT).lock(2, HOURS);
        locks.lock("short", SHORT.withShortLeases()).lock(2, HOURS);
        assertEquals(0, hoursLeft("short"));
        locks.close();
        assertEquals(List.of(3L, 2L), List.of(hoursLeft("k"), hoursLeft("thread")));
    }

    @Test
    void aFixedLeaseAboveTheServersLimitGetsTheLongestOneAndExtensions() throws Exception {
        locks.acquire("day", SHORT.withFixedLease(ChronoUnit.FOREVER.getDuration()));
        assertEquals(24, hoursLeft("day"));
        assertTrue(locks.acquire("later", SHORT.withFixedLease(Duration.ofHours(1)))
                .extend(Duration.ofDays(7)));
        eventually("the longest lease is stored", () -> hoursLeft("later") == 24);
        server.redis().configSet("redislock.max-ttl-ms", "4000");
        long extensions = server.calls("lock.extend");
        LockOptions hour = DEFAULTS.withFixedLease(Duration.ofHours(1));
        try (Hold hold = locks.acquire("k", hour)) {
            eventually("it is extended", () -> server.calls("lock.extend") > extensions + 1);
        }
        var error = assertThrows(LockException.class, () -> locks.acquire("k", hour.withAtLeast(Duration.ofHours(1))));
        assertTrue(error.getMessage().contains("max-ttl-ms"));
    }

    private long hoursLeft(String key) {
        return Math.round((Long) server.holder(key, "ttl-ms") / 3.6e6);
    }

    @Test
    void waitersOfManyKeysShareOneSubscription() throws Exception {
        var waits = new ArrayList<CompletableFuture<Void>>();
        for (int key = 0; key < 1000; key++) {
            take("k" + key);
            waits.add(locks.acquireAsync("k" + key).thenCompose(Hold::closeAsync));
        }
        server.expectWaiters("k999", 1);
        assertEquals(
                1,
                server.call("CLIENT", "LIST", "TYPE", "pubsub")
                        .toString()
                        .lines()
                        .count());
        IntStream.range(0, 1000).forEach(key -> free("k" + key));
        for (var wait : waits) wait.get();
    }

    @Test
    void onlyTheFirstWaitersOfAKeySendRequestsAndTheOthersKeepTheirOrder() throws Exception {
        take("k");
        var waits = new ArrayList<CompletableFuture<Long>>();
        for (int waiter = 0; waiter < 500; waiter++) {
            waits.add(locks.acquireAsync("k")
                    .thenCompose(hold -> hold.closeAsync().thenApply(done -> hold.token())));
        }
        server.expectWaiters("k", LocalQueue.MAX_POSITIONS);
        assertThrows(LockTakenException.class, () -> locks.acquire("k", DEFAULTS.withWait(Duration.ofMillis(300))));
        assertEquals((long) LocalQueue.MAX_POSITIONS, server.info("k", "waiters"));
        try (Hold outer = locks.acquire("outer")) {
            var nested = outer.acquireAsync(List.of("k"), DEFAULTS);
            server.expectWaiters("k", LocalQueue.MAX_POSITIONS + 1);
            nested.cancel(false);
        }
        free("k");
        // A request on a new connection can be overtaken, so the test compares waiters that are far apart.
        for (int waiter = 0; waiter < 100; waiter++) {
            assertTrue(waits.get(waiter).get() < waits.get(waiter + 400).get());
        }
    }

    @Test
    void aReleasedOrLostLockKeepsNoMemory() throws Exception {
        Hold hold = locks.acquire("released", LONG);
        var released = new WeakReference<>(hold.lease);
        hold.close();
        hold = locks.acquire("lost", LONG);
        var lost = new WeakReference<>(hold.lease);
        server.redis().del("lost");
        hold = null;
        eventually("both are collected", () -> {
            System.gc();
            return released.get() == null && lost.get() == null;
        });
    }
}
