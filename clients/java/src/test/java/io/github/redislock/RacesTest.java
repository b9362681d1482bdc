package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.RedisClient;
import io.lettuce.core.event.command.CommandListener;
import io.lettuce.core.event.command.CommandStartedEvent;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

/** The rules that depend on a rare order of events. Tasks in the package's loop force that order. */
@NullUnmarked
class RacesTest extends Scene {
    @Test
    void anExtensionThatIsReadAfterTheDeadlineDoesNotSaveTheLock() throws Exception {
        Hold hold = locks.acquire("k", SHORT);
        Loop loop = hold.lease.request.router.loop;
        var isHeld = new CompletableFuture<Boolean>();
        loop.run(() -> {
            double deadline = Loop.now() + hold.lease.remainingMs();
            sleepUntil(deadline - 1000);
            hold.lease.wake();
            // After a timer, the loop takes a task before the next timer. That task is the reply.
            Runnable stall = () -> {
                sleepUntil(deadline + 1);
                loop.run(() -> isHeld.complete(hold.isHeld()));
            };
            loop.new Timer(stall).set(0);
        });
        assertFalse(isHeld.get());
    }

    @Test
    void anEarlierExtensionThatMovesTheDeadlineDoesNotEndTheWaitForALaterEnd() throws Exception {
        // A further extension gains the clocks' margin of the time since the last one.
        Hold hold = restingHold(Duration.ofSeconds(12));
        assertFalse(extendBehindAnExtension(hold, "-lock.extend").get());
    }

    @Test
    void aLaterEndReturnsAtTheFirstSuccessAfterAnEarlierExtensionHasFailed() throws Exception {
        Hold hold = restingHold(Duration.ofMinutes(4));
        server.call("ACL", "SETUSER", "default", "-lock.extend");
        assertTrue(extendBehindAnExtension(hold, "+lock.extend").get());
    }

    @Test
    void aReleaseEndsTheWaitOfAnotherThreadForALaterEnd() throws Exception {
        Hold hold = locks.acquire("k", LONG.withFixedLease(Duration.ofMinutes(4)));
        server.call("ACL", "SETUSER", "default", "-lock.extend");
        Task<Boolean> task = startExtending(hold);
        hold.close();
        assertFalse(task.get());
    }

    @Test
    void aGrantThatHasArrivedGoesBeforeTheEndOfTheWait() throws Exception {
        Hold outer = locks.acquire("outer", LONG); // A nested request is sent in its first task.
        Loop loop = outer.lease.request.router.loop;
        var waiter = CompletableFuture.supplyAsync(
                () -> {
                    var granted = outer.acquireAsync(List.of("k"), LONG.withWait(Duration.ofMillis(100)));
                    loop.run(() -> sleepUntil(Loop.now() + 1800));
                    // Tasks and timers take turns, so all timers that are due come before the reply.
                    for (int task = 0; task < 20; task++) loop.run(() -> {});
                    return granted;
                },
                loop::run);
        assertTrue(waiter.get().get().isHeld());
    }

    @Test
    void aRequestWhoseReplyIsLostIsCancelled() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = closeLater(Locks.connect(proxy.uri()));
        Hold outer = remote.acquire("outer", LONG);
        String owner = outer.lease.request.owner.name; // A nested request has the same owner.
        proxy.losesReplyTo.set("LOCK.ACQUIRE");
        assertThrows(LockException.class, () -> outer.acquire(List.of("k"), LONG.withWait(Duration.ZERO)));
        eventually("the request has ended", () -> server.calls("lock.release") > 0);
        assertNull(server.call("LOCK.ACQUIRE", "k", owner, 600_000), "a delayed request is granted");
    }

    @Test
    void aNotificationDuringARequestRepeatsItWithoutAPause() throws Exception {
        RedisClient client = closeLater(RedisClient.create(server.uri()));
        var requests = new AtomicInteger();
        client.addListener(new CommandListener() {
            @Override
            public void commandStarted(CommandStartedEvent event) {
                if (event.getCommand().getType().toString().equals("LOCK.ACQUIRE")) requests.incrementAndGet();
            }
        });
        Locks own = closeLater(Locks.of(client));
        Router router = own.acquire("other", LONG).lease.request.router;
        take("k");
        // The first waiter would block on another connection, whose replies have no order with the PING below.
        server.call("LOCK.ACQUIRE", "k", "first", 600_000, "QUEUE", 600_000);
        own.acquireAsync("k");
        server.expectWaiters("k", 2);
        var repeats = new CompletableFuture<Integer>();
        router.loop.run(() -> {
            for (Listeners.Listener listener : router.listeners.all()) {
                if (!(listener instanceof Wait wait)) continue;
                wait.wake(); // A request is now under way.
                wait.wake();
            }
            int before = requests.get();
            // This reply follows that of the request.
            router.send(-1, List.of("PING"), Master.Lane.REQUEST, pong -> repeats.complete(requests.get() - before));
        });
        assertTrue(repeats.get() > 0);
    }

    @Test
    void theLastLeaseEndsWithAtMost() throws Exception {
        Hold hold = locks.acquire("k", LONG.withAtMost(Duration.ofMinutes(12)));
        var plan = new LeasePlan(hold.lease.request, 0);
        assertEquals(600_000, plan.stepAt(60_000).ms());
        assertEquals(320_000, plan.stepAt(400_000).ms());
    }

    /** Returns a fixed lease after 3 s without an extension. A new subscription would cause one. */
    private Hold restingHold(Duration lease) throws InterruptedException {
        Hold hold = locks.acquire("k", LONG.withFixedLease(lease));
        eventually("it listens", () -> !server.redis().pubsubChannels().isEmpty());
        sleepUntil(Loop.now() + 3000);
        return hold;
    }

    /** Lets a thread move the end while an extension is under way, and changes the ACL for the next extension. */
    private Task<Boolean> extendBehindAnExtension(Hold hold, String aclRule) throws Exception {
        Supplier<Task<Boolean>> inLoop = () -> {
            Task<Boolean> task = startExtending(hold);
            server.redis().configResetstat();
            hold.lease.wake();
            // The statistics also list a command that the ACL has refused.
            eventually(
                    "the extension has arrived",
                    () -> server.redis().info("commandstats").contains("lock.extend"));
            server.call("ACL", "SETUSER", "default", aclRule);
            return task;
        };
        return CompletableFuture.supplyAsync(inLoop, hold.lease.request.router.loop::run)
                .get();
    }

    private static Task<Boolean> startExtending(Hold hold) {
        var task = new Task<>(() -> hold.extend(Duration.ofHours(1)));
        eventually("the holder waits", () -> task.thread.getState() == Thread.State.TIMED_WAITING);
        return task;
    }

    private static void sleepUntil(double time) {
        Loop.await(new CompletableFuture<>(), time - Loop.now());
    }
}
