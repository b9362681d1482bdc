package io.github.redislock;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.TimeoutOptions;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** What `commit` and the repeats add in Java. clients/conformance has the outcomes and the rule. */
@NullUnmarked
class CommitTest extends Scene {
    private static final byte[] BINARY = {(byte) 0xff, 0, '\r', '\n'};
    private static final List<?> INCREMENT = List.of("INCR", "count");

    @Test
    void returnsItsReplies() throws Exception {
        try (Hold hold = locks.acquire("k", LONG)) {
            List<Object> replies =
                    hold.commit(0, List.of("SET", "a", BINARY), List.of("GET", "a"), List.of("GET", "b"), INCREMENT);
            assertEquals("OK", replies.get(0));
            assertArrayEquals(BINARY, (byte[]) replies.get(1));
            assertNull(replies.get(2));
            assertEquals(1L, replies.get(3));
            LockException refusal = assertThrows(LockException.class, () -> hold.commit(1, INCREMENT));
            assertTrue(refusal.getMessage().contains("REPLICAS above 0"), refusal.getMessage());
        }
    }

    /** The profile `lint` fails on any warning, so this also proves that these types compile without one. */
    @Test
    void takesAListOfCommands() throws Exception {
        List<List<String>> texts = List.of(List.of("SET", "count", "5"), List.of("INCR", "count"));
        List<List<Object>> objects = List.of(List.of("INCRBY", "count", 4), List.of("GET", "count"));
        try (Hold hold = locks.acquire("k", LONG)) {
            assertEquals(List.of("OK", 6L), hold.commit(texts));
            assertEquals(List.of(10L, "10"), hold.commit(objects));
            assertEquals(List.of("OK", 6L), hold.commit(0, texts));
            assertEquals(List.of(10L, "10"), hold.commit(0, objects));
            assertEquals(List.of(11L), hold.commit(List.of(INCREMENT)));
            LockException refusal = assertThrows(LockException.class, () -> hold.commit(1, texts));
            assertTrue(refusal.getMessage().contains("REPLICAS above 0"), refusal.getMessage());
        }
    }

    @Test
    void aMixOfBothFormsSendsNothing() throws Exception {
        List<List<?>> list = List.of(INCREMENT, INCREMENT);
        try (Hold hold = locks.acquire("k", LONG)) {
            List<Executable> mixes = List.of(
                    () -> hold.commit(list, INCREMENT),
                    () -> hold.commit(0, INCREMENT, list),
                    () -> hold.commit(list, list),
                    () -> hold.commit(List.of(list)),
                    () -> hold.commit(List.of(INCREMENT, "INCR", "count")),
                    () -> hold.commit(List.of("INCR", "count", INCREMENT)));
            for (Executable mix : mixes) {
                String message =
                        assertThrows(IllegalArgumentException.class, mix).getMessage();
                assertTrue(message.contains("either one list for each command, or one list of all"), message);
            }
        }
        assertEquals(0, server.calls("lock.commit"));
    }

    @Test
    void theLateSuccessOfAReplacedMasterIsUnconfirmed() throws Exception {
        replaceMasterDuringCommit(() -> server.call("CLIENT", "UNPAUSE"));
    }

    @Test
    void theSilenceOfAReplacedMasterIsUnconfirmed() throws Exception {
        replaceMasterDuringCommit(() -> {});
    }

    /** The holder could not release its lock in time otherwise. */
    @Test
    void closeAwaitsNoRefusalOfAReplacedMaster() throws Exception {
        Hold other = locks.acquire("other", LONG);
        replaceMasterDuringCommit(() -> {
            new Thread(locks::close).start();
            Server.eventually("close has begun", () -> !other.isHeld());
            server.call("CONFIG", "SET", "min-replicas-to-write", 1);
            server.call("CLIENT", "UNPAUSE");
        });
    }

    private void replaceMasterDuringCommit(Runnable afterwards) throws Exception {
        Hold hold = locks.acquire("k", LONG);
        server.call("CLIENT", "PAUSE", 60_000, "WRITE");
        var commit = new Task<>(() -> assertThrows(UnconfirmedException.class, () -> hold.commit(INCREMENT)));
        Server.eventually("the commit is paused", this::hasConnectionOfCommit);
        Router router = hold.lease.request.router;
        CompletableFuture.runAsync(router::leaveMasters, router.loop::run).get();
        afterwards.run();
        assertTrue(commit.get().getMessage().contains("the sentinels name another master"));
        Server.eventually("the connection has closed", () -> !hasConnectionOfCommit());
    }

    private boolean hasConnectionOfCommit() {
        return server.redis().clientList().contains("cmd=lock.commit");
    }

    @Test
    void badCommandsRunNothing() throws Exception {
        try (Hold hold = locks.acquire("k", LONG)) {
            assertThrows(IllegalArgumentException.class, hold::commit);
            assertThrows(IllegalArgumentException.class, () -> hold.commit(INCREMENT, List.of()));
            assertThrows(IllegalArgumentException.class, () -> hold.commit(List.of()));
            assertThrows(IllegalArgumentException.class, () -> hold.commit(List.of(INCREMENT, List.of())));
            assertThrows(IllegalArgumentException.class, () -> hold.commit(INCREMENT, List.of("SET", "a", true)));
        }
        assertEquals(0, server.calls("lock.commit"));
    }

    @Test
    void aLossHidesNoHaltOfAsynchronousWork() {
        CompletableFuture<Object> result = locks.runAsync(List.of("k"), LONG, hold -> {
            try {
                return CompletableFuture.completedFuture(hold.commit(List.of("SET", "count", "text"), INCREMENT));
            } finally {
                server.call("DEL", "k");
            }
        });
        Throwable error = assertThrows(ExecutionException.class, result::get).getCause();
        assertEquals(2, assertInstanceOf(HaltedException.class, error).commandNumber());
    }

    @Test
    void theLossOfAnOuterLockHidesNoCommitOfANestedOne() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Hold outer = closeLater(Locks.connect(proxy.uri())).acquire("outer", LONG);
        Hold inner = outer.acquire("inner");
        proxy.losesReplyTo.set("LOCK.COMMIT");
        assertThrows(UnconfirmedException.class, () -> inner.commit(INCREMENT));
        server.call("DEL", "outer");
        assertThrows(UnconfirmedException.class, () -> outer.guard("GET", "count"));
        assertThrows(UnconfirmedException.class, outer::check);
        assertThrows(UnconfirmedException.class, outer::close);
        inner.guard("GET", "count");
        assertThrows(LockLostException.class, outer::check);
    }

    @Test
    void aLossHidesNoCommitOfAnotherThread() throws Exception {
        Hold hold = locks.acquire("k", LONG.withAtMost(Duration.ofSeconds(2)));
        server.call("CLIENT", "PAUSE", 10_000, "WRITE");
        var commit = new Task<>(() -> assertThrows(UnconfirmedException.class, () -> hold.commit(INCREMENT)));
        hold.lost().get();
        assertThrows(UnconfirmedException.class, hold::close);
        server.call("CLIENT", "KILL", "TYPE", "normal"); // The commit would outlast the pause.
        commit.get();
    }

    @Test
    void aReadIsNotRepeatedAfterTheTimeoutOfTheClient() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        RedisClient client = closeLater(RedisClient.create(proxy.uri()));
        TimeoutOptions timeout = TimeoutOptions.enabled(Duration.ofSeconds(2));
        client.setOptions(ClientOptions.builder().timeoutOptions(timeout).build());
        Hold hold = closeLater(Locks.of(client)).acquire("k", LONG);
        proxy.fallsSilentAt.set("LOCK.GUARD");
        assertThrows(LockException.class, () -> hold.guard("GET", "count"));
        assertEquals(1, server.calls("lock.guard"));
    }

    @Test
    void onlyAFailedWriteSaysThatItMayHaveRun() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Hold hold = closeLater(Locks.connect(proxy.uri())).acquire("k", LONG);
        String ofWrite = errorAfterLostReply(proxy, hold, "INCR", UnconfirmedException.class);
        assertTrue(ofWrite.contains("INCR may have run"), ofWrite);
        String ofRead = errorAfterLostReply(proxy, hold, "GET", LockException.class);
        assertTrue(ofRead.contains("GET has failed") && !ofRead.contains("may have run"), ofRead);
    }

    private static String errorAfterLostReply(Proxy proxy, Hold hold, String command, Class<? extends Throwable> kind) {
        hold.guard("EXISTS", "count"); // opens a connection
        proxy.losesReplyTo.set("LOCK.GUARD");
        Thread.currentThread().interrupt(); // A read would be repeated otherwise.
        try {
            return assertThrowsExactly(kind, () -> hold.guard(command, "count")).getMessage();
        } finally {
            Thread.interrupted();
        }
    }

    @Test
    void anInterruptEndsTheRepeats() throws Exception {
        Hold hold = locks.acquire("k", LONG);
        server.close();
        var task = new Task<>(() -> {
            assertThrows(LockException.class, () -> hold.guard("GET", "count"));
            return Thread.interrupted();
        });
        long start = System.nanoTime();
        task.thread.interrupt();
        assertTrue(task.get());
        assertTrue(System.nanoTime() - start < 12e9);
    }
}
