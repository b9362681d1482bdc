package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.util.Arrays.asList;
import static java.util.Collections.nCopies;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

/** Tests `Locks.update`. clients/conformance counts its round trips, and has failovers and reshards. */
@NullUnmarked
@SuppressWarnings("LockNotBeforeTry") // Each test has its own server.
class UpdateTest extends Scene {
    private static final List<List<String>> READ = List.of(List.of("GET", "n"));
    private static final List<List<String>> INCREMENT = List.of(List.of("INCR", "n"));
    private static final UpdateFunction<RuntimeException> NEVER = _ -> fail("the function has run");

    private static List<List<?>> next(List<Object> replies) {
        long count = replies.getFirst() instanceof String text ? Long.parseLong(text) : 0;
        return List.of(List.of("SET", "n", count + 1));
    }

    @Test
    void readsWritesAndUnlocksWithoutARelease() throws Exception {
        byte[] binary = {(byte) 0xff, 0};
        server.call("SET", "binary", binary);
        server.call("SET", "n", 4);
        List<List<?>> reads = List.of(List.of("get", "n"), List.of("GET", "missing"), List.of("GET", "binary"));
        List<Object> replies = locks.update("k", reads, LONG, 0, read -> {
            assertEquals(asList("4", null), read.subList(0, 2));
            assertArrayEquals(binary, (byte[]) read.get(2));
            return List.of(List.of("INCR", "n"), List.of("GET", "missing"));
        });
        assertEquals(asList(5L, null), replies);
        assertEquals(0, server.redis().exists("k"));
        assertEquals(List.of(6L), locks.update("k", List.of(), _ -> INCREMENT));
        locks.close();
        assertEquals(3, server.calls("lock.guard"));
        assertEquals(0, server.calls("lock.release"));
    }

    @Test
    void badReadsSendNothing() {
        for (List<?> read : List.<List<?>>of(
                List.of(), List.of("INCR", "n"), List.of("GET", true), List.of(READ), asList("GET", null))) {
            assertThrows(IllegalArgumentException.class, () -> locks.update("k", List.of(read), NEVER));
        }
        assertEquals(0, server.calls("lock.acquire"));
    }

    @Test
    void withoutACommitTheLockIsReleased() throws Exception {
        assertEquals(List.of(), locks.update("k", READ, _ -> List.of()));
        var own = new IOException();
        UpdateFunction<IOException> throwing = _ -> {
            throw own;
        };
        assertSame(own, assertThrows(IOException.class, () -> locks.update("k", READ, throwing)));
        assertThrows(IllegalArgumentException.class, () -> locks.update("k", READ, _ -> List.of(List.of())));
        assertThrows(NullPointerException.class, () -> locks.update("k", READ, _ -> null));
        expectNothingWritten();
    }

    @Test
    void aRefusedCommitIsFollowedByARelease() {
        var refusal = assertThrowsExactly(LockException.class, () -> locks.update("k", READ, LONG, 1, _ -> INCREMENT));
        assertTrue(refusal.getMessage().contains("REPLICAS above 0"), refusal.getMessage());
        expectNothingWritten();
    }

    @Test
    void aHaltedCommitUnlocksToo() {
        List<List<?>> writes = List.of(List.of("INCR", "n"), List.of("HINCRBY", "n", "f", 1), List.of("DEL", "n"));
        var halt = assertThrows(HaltedException.class, () -> locks.update("k", READ, _ -> writes));
        assertEquals(2, halt.commandNumber());
        assertEquals("1", server.redis().get("n"));
        assertEquals(0, server.redis().exists("k"));
        locks.close();
        assertEquals(0, server.calls("lock.release"));
    }

    @Test
    void aFailedReadGetsTheErrorOfAGuard() {
        server.call("SADD", "n", "member");
        var error = assertThrowsExactly(LockException.class, () -> locks.update("k", READ, NEVER));
        assertTrue(error.getMessage().contains("GET has failed: WRONGTYPE"), error.getMessage());
        expectFree("k");
    }

    @Test
    void aWaiterReadsWhatTheHolderHasWritten() throws Exception {
        take("k");
        var waiter = new Task<>(() -> locks.update("k", READ, UpdateTest::next));
        server.expectWaiters("k", 1);
        server.call("SET", "n", 7);
        free("k");
        waiter.get();
        assertEquals("8", server.redis().get("n"));
    }

    @Test
    void aBusyKeyLosesNoUpdateAndNeedsNoSecondRead() throws Exception {
        long lossesBefore = Log.count("busy-update");
        var callers = new ArrayList<Task<?>>();
        while (callers.size() < 8) {
            callers.add(new Task<>(() -> {
                for (int job = 0; job < 25; job++) locks.update("busy-update", READ, UpdateTest::next);
                return null;
            }));
        }
        for (Task<?> caller : callers) caller.get();
        locks.close();
        assertEquals("200", server.redis().get("n"));
        assertEquals(server.calls("lock.acquire"), server.calls("lock.guard"));
        assertEquals(lossesBefore, Log.count("busy-update"));
    }

    @Test
    void aLossBeforeTheCommitWritesNothing() {
        for (List<List<String>> writes : List.of(INCREMENT, List.<List<String>>of())) {
            UpdateFunction<RuntimeException> losing = _ -> {
                server.call("DEL", "k");
                return writes;
            };
            assertThrows(LockLostException.class, () -> locks.update("k", READ, LONG, losing));
        }
        expectNothingWritten();
    }

    @Test
    void aLossDuringTheReadsKeepsTheFunctionFromRunning() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks own = closeLater(Locks.connect(proxy.uri()));
        server.call("SET", "n", new byte[20 << 16]);
        proxy.delayMs = 50;
        LockOptions brief = DEFAULTS.withAtMost(Duration.ofMillis(500));
        assertThrows(LockLostException.class, () -> own.update("k", READ, brief, NEVER));
    }

    @Test
    void anInterruptBeforeTheCommitWritesNothing() throws Exception {
        UpdateFunction<RuntimeException> interrupted = _ -> {
            Thread.currentThread().interrupt();
            return INCREMENT;
        };
        assertThrows(InterruptedException.class, () -> locks.update("k", READ, interrupted));
        assertFalse(Thread.interrupted());
        take("k");
        var waiter = new Task<>(() -> assertThrows(InterruptedException.class, () -> locks.update("k", READ, NEVER)));
        server.expectWaiters("k", 1);
        waiter.thread.interrupt();
        waiter.get();
        server.expectWaiters("k", 0);
        free("k");
        expectNothingWritten();
    }

    @Test
    void afterTheCommitIsSentOnlyItsReplyCounts() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks own = closeLater(Locks.connect(proxy.uri()));
        Thread caller = Thread.currentThread();
        long lossesBefore = Log.count("sent-update");
        var awaitedByClose = new CompletableFuture<List<Lease>>();
        proxy.beforeCommit.set(() -> {
            caller.interrupt();
            leaseOf(own, "sent-update").onStale(); // as after an extension that finds the hold ended
            awaitedByClose.complete(own.waits.leasesOf("sent-update"));
        });
        assertEquals(List.of(1L), own.update("sent-update", READ, LONG, _ -> INCREMENT));
        assertTrue(Thread.interrupted());
        assertEquals(1, awaitedByClose.get().size());
        own.close();
        assertEquals(lossesBefore, Log.count("sent-update"));
    }

    @Test
    void theReleaseAfterAnUnconfirmedCommitReportsNoLoss() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks own = closeLater(Locks.connect(proxy.uri()));
        long lossesBefore = Log.count("unconfirmed-update");
        proxy.losesReplyTo.set("LOCK.COMMIT");
        var error =
                assertThrows(UnconfirmedException.class, () -> own.update("unconfirmed-update", READ, _ -> INCREMENT));
        assertEquals(0, error.getSuppressed().length);
        eventually("the release has come", () -> server.calls("lock.release") == 1);
        own.close();
        assertEquals("1", server.redis().get("n"));
        assertEquals(lossesBefore, Log.count("unconfirmed-update"));
    }

    @Test
    void aRefusedTokenIsLoggedAsALoss() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks own = closeLater(Locks.connect(proxy.uri()));
        long lossesBefore = Log.count("stale-update: lost");
        proxy.beforeCommit.set(() -> server.call("DEL", "stale-update"));
        assertThrows(LockLostException.class, () -> own.update("stale-update", READ, _ -> INCREMENT));
        own.close();
        assertEquals(lossesBefore + 1, Log.count("stale-update: lost"));
    }

    @Test
    void atLeastKeepsTheLock() throws Exception {
        assertEquals(List.of(1L), locks.update("k", READ, DEFAULTS.withAtLeast(Duration.ofMinutes(1)), _ -> INCREMENT));
        assertEquals(1, server.redis().exists("k"));
    }

    /** The request without a reply could also be late, and would then lock the key for a whole lease. */
    @Test
    void afterABrokenTryTheNextHasNoReadsAndTheFirstIsCancelled() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks own = closeLater(Locks.connect(proxy.uri()));
        proxy.losesReplyTo.set("LOCK.ACQUIRE");
        var owner = new CompletableFuture<Object>();
        own.update("k", READ, LONG, replies -> {
            owner.complete(server.holder("k", "owner"));
            assertEquals(List.of(), leaseOf(own, "k").request.reads.replies());
            return next(replies);
        });
        assertEquals("1", server.redis().get("n"));
        eventually("the request is cancelled", () -> server.calls("lock.release") == 1);
        assertNull(server.call("LOCK.ACQUIRE", "k", owner.get(), 600_000));
    }

    /** The reads make a backlog, so the second request is queued on a connection that opens. */
    @Test
    void theRefusedReadsOfAWaiterMakeRoomForOtherRequests() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks own = closeLater(Locks.connect(proxy.uri()));
        take("k");
        proxy.openingMs = 2 * Connection.MAX_SILENCE_MS;
        List<List<Object>> reads = nCopies(Pool.BACKLOG_LENGTH, List.of("GET", "n"));
        var second = new CompletableFuture<Waits.Pending>();
        own.waits.router.loop.run(() -> {
            own.waits.start(List.of("k"), LONG, null, reads);
            second.complete(own.waits.start(List.of("free"), LONG, null));
        });
        Lease lease = second.get().get();
        assertTrue(lease.request.master().acceptsConnections(), "the request has waited until the opening failed");
        lease.end(0).get();
    }

    /** The request also finds no open connection at the second node. */
    @Test
    void theReadsFollowARedirectedRequest() throws Exception {
        int targetBus = Server.freePort();
        Server source = node(Server.freePort());
        Server target = node(targetBus);
        source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
        source.call("CLUSTER", "MEET", "127.0.0.1", target.port, targetBus);
        for (Server node : List.of(source, target)) {
            eventually("the cluster is up", () -> node.redis().clusterInfo().contains("cluster_state:ok"));
        }
        Object targetId = target.call("CLUSTER", "MYID");
        eventually("the nodes have met", () -> source.redis().clusterNodes().contains(targetId.toString()));
        Locks own = closeLater(Locks.connectCluster(source.uri()));
        source.call("MSET", "{k}a", "first", "{k}b", "second");
        Object slot = source.call("CLUSTER", "KEYSLOT", "k");
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.call("CLUSTER", "MYID"));
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", targetId);
        Hold reader = own.acquire("k", LONG.withShared());
        source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 30_000, "KEYS", "k", "{k}a", "{k}b");

        own.update("k", List.of(List.of("GET", "{k}a"), List.of("GET", "{k}b")), LONG.withShared(), replies -> {
            assertEquals(List.of("first", "second"), replies);
            return List.of();
        });
        assertEquals(2, target.calls("lock.guard"));
        assertFalse(target.redis().info("errorstats").contains("MOVED"));
        reader.close();
    }

    @Test
    void theThreadsOwnHoldOfTheKeyIsRefused() throws Exception {
        FencedLock lock = locks.lock("k");
        lock.lock();
        assertThrows(NestedLockException.class, () -> locks.update("k", READ, NEVER));
        lock.unlock();
        locks.update("k", READ, _ -> {
            locks.lock("other").lock();
            locks.lock("other").unlock();
            assertThrows(NestedLockException.class, lock::lock);
            assertFalse(lock.tryLock());
            assertThrows(NestedLockException.class, () -> locks.update("k", READ, NEVER));
            return INCREMENT;
        });
        lock.lock();
        lock.unlock();
    }

    @Test
    void readersNest() throws Exception {
        LockOptions shared = DEFAULTS.withShared();
        locks.update("k", READ, shared, _ -> {
            locks.update("k", READ, shared, _ -> INCREMENT);
            return INCREMENT;
        });
        assertEquals("2", server.redis().get("n"));
    }

    @Test
    void aReaderNestsInADowngradedLock() throws Exception {
        FencedReadWriteLock lock = locks.readWriteLock("k");
        LockOptions shared = DEFAULTS.withShared();
        lock.writeLock().lock();
        lock.readLock().lock();
        assertThrows(NestedLockException.class, () -> locks.update("k", READ, shared, NEVER));
        lock.writeLock().unlock();
        assertEquals(List.of(1L), locks.update("k", READ, shared, _ -> INCREMENT));
        lock.readLock().unlock();
    }

    @Test
    void nestedLocksAndUpdatesShareAnOwner() throws Exception {
        FencedLock lock = locks.lock("lock");
        UpdateFunction<RuntimeException> comparing = _ -> {
            lock.lock();
            assertEquals(server.holder("lock", "owner"), server.holder("k", "owner"));
            lock.unlock();
            return INCREMENT;
        };
        locks.update("k", READ, comparing);
        lock.lock();
        locks.update("k", READ, comparing);
        locks.update("k", READ, comparing);
        lock.unlock();
    }

    private Server node(int bus) {
        return closeLater(new Server("cluster-enabled yes", "cluster-announce-ip 127.0.0.1", "cluster-port " + bus));
    }

    private static Lease leaseOf(Locks own, String key) {
        return own.waits.leasesOf(key).getFirst();
    }

    private void expectNothingWritten() {
        assertNull(server.redis().get("n"));
        expectFree("k");
    }
}
