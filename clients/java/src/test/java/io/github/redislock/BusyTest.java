package io.github.redislock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

/** Delays that are no silence of the server, apart from those in the shared scenarios. */
@NullUnmarked
class BusyTest extends Scene {
    private static final LockOptions TRY = LONG.withWait(Duration.ZERO);

    @Test
    void aBurstNeedsNoFurtherConnectionThatOpensSlowly() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = closeLater(Locks.connect(proxy.uri()));
        proxy.openingMs = 20_000;
        proxy.delayMs = 200;
        List<CompletableFuture<Boolean>> tries = IntStream.range(0, 100)
                .mapToObj(number -> List.of("k" + number))
                .map(keys -> remote.runAsync(keys, TRY, hold -> CompletableFuture.completedFuture(hold.isHeld())))
                .toList();
        for (CompletableFuture<Boolean> wasHeld : tries) assertTrue(wasHeld.get());
    }

    @Test
    void waitsThatRunOutInABlockedLoopGetTheirReplies() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = closeLater(Locks.connect(proxy.uri()));
        Loop loop = remote.acquire("held", LONG).lease.request.router.loop;
        take("taken");
        proxy.delayMs = 200;
        var waiter = remote.acquireAsync(List.of("taken"), LONG.withWait(Duration.ofMillis(200)));
        loop.run(() -> Loop.await(new CompletableFuture<>(), 4000));
        assertTrue(remote.acquire("free", TRY).isHeld());
        Throwable error = assertThrows(ExecutionException.class, waiter::get).getCause();
        assertInstanceOf(LockTakenException.class, error);
    }

    @Test
    void aReplyBehindALongQueueOfTasksIsRead() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = closeLater(Locks.connect(proxy.uri()));
        Loop loop = remote.acquire("held", LONG).lease.request.router.loop;
        proxy.delays.set("LOCK.ACQUIRE");
        var hold = remote.acquireAsync(List.of("k"), TRY);
        // The wait's timer fires between these tasks, and the reply arrives during the last one.
        for (int ms : List.of(1020, 50, 50, 50, 3000)) loop.run(() -> Loop.await(new CompletableFuture<>(), ms));
        assertTrue(hold.get().isHeld());
    }

    @Test
    void aTryDoesNotOvertakeASlowRelease() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = closeLater(Locks.connect(proxy.uri()));
        Hold hold = remote.acquire("k", LONG);
        proxy.delays.set("LOCK.RELEASE");
        hold.close();
        // These fill the connection of the release, so further requests use another one.
        for (int number = 0; number < 8; number++) remote.acquireAsync(List.of("other" + number), TRY);
        assertTrue(remote.acquire("k", TRY).isHeld());
    }

    @Test
    void aReplyThatIsStillArrivingIsNoSilence() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Hold hold = closeLater(Locks.connect(proxy.uri())).acquire("k", LONG);
        String value = "x".repeat(1 << 20);
        server.redis().set("large", value);
        proxy.delayMs = 300;
        assertEquals(value.length(), ((String) hold.guard("GET", "large")).length());
    }

    @Test
    void laterGuardedCommandsDoNotHideSilence() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Hold hold = closeLater(Locks.connect(proxy.uri())).acquire("k", LONG);
        proxy.fallsSilentAt.set("LOCK.GUARD");
        var first = new Task<>(() -> hold.guard("INCR", "n"));
        Server.eventually("the command has run", () -> server.redis().exists("n") == 1);
        for (int turn = 0; turn < 60 && !first.isDone(); turn++) {
            hold.lease.request.router.ask("k", List.of("PING"));
            Thread.sleep(500);
        }
        assertTrue(first.isDone());
        assertThrows(ExecutionException.class, first::get);
    }
}
