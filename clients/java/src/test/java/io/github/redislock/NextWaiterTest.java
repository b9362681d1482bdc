package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.TimeoutOptions;
import io.lettuce.core.event.command.CommandListener;
import io.lettuce.core.event.command.CommandStartedEvent;
import io.lettuce.core.protocol.RedisCommand;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

/** The rules of a blocked request that the shared scenarios cannot see. */
@NullUnmarked
class NextWaiterTest extends Scene {
    private static final long LEASE_MS = 600_000;

    private final RedisClient client = closeLater(RedisClient.create(server.uri()));
    /** The timeout of each request with BLOCK. */
    private final BlockingQueue<Long> blocks = new LinkedBlockingQueue<>();

    private volatile double lastAsked;
    /** Runs in the package's loop, just before a request with BLOCK is sent. */
    private volatile Runnable beforeBlock = () -> {};

    @Test
    void theLeaseCountsFromTheBlockedRequest() throws Exception {
        take("k");
        var waiter = watched().acquireAsync(List.of("k"), LONG);
        assertEquals(500, blocks.take());
        pause();
        free("k");
        Lease lease = waiter.get().lease;
        assertTrue(Loop.now() + lease.remainingMs() <= Request.validUntil(lastAsked, LEASE_MS));
    }

    @Test
    void aFixedLeaseIsAwaitedWithoutABlock() throws Exception {
        take("k");
        watched().acquireAsync(List.of("k"), DEFAULTS.withFixedLease(Duration.ofMillis(LEASE_MS)));
        eventually("the waiter has asked again and again", () -> server.calls("lock.acquire") > 4);
        assertNull(blocks.poll());
    }

    @Test
    void aMessageDuringTheBlockMakesTheHolderCheckItsLock() throws Exception {
        take("k");
        beforeBlock = () -> {
            free("k");
            pause(); // The message of the grant arrives before the reply.
        };
        watched().acquire("k", LONG);
        eventually("the holder checks its lock", () -> server.calls("lock.extend") > 0);
    }

    @Test
    void aMessageThatOvertakesTheReplyIsKept() throws Exception {
        Locks own = watched();
        Router router = own.acquire("other", LONG).lease.request.router;
        take("k");
        own.acquireAsync("k");
        blocks.take();
        router.loop.run(() -> {
            for (Listeners.Listener listener : router.listeners.all()) {
                listener.wake(); // A request is now under way.
                listener.onNext();
            }
        });
        assertEquals(500, blocks.take());
    }

    @Test
    void anOrdinaryRequestFollowsASilentBlock() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = subscribed(Locks.connect(proxy.uri()));
        take("k");
        proxy.fallsSilentAt.set("BLOCK");
        var waiter = remote.acquireAsync(List.of("k"), LONG);
        eventually("the waiter blocks", () -> proxy.fallsSilentAt.get() == null);
        free("k");
        Hold hold = waiter.get();
        assertEquals(hold.token(), server.holder("k", "token"));
        hold.close();
        String owner = hold.lease.request.owner.name;
        assertNull(server.call("LOCK.ACQUIRE", "k", owner, LEASE_MS), "a delayed request is granted");
    }

    @Test
    void aNestedWaitThatEndsDuringItsBlockIsCancelled() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Hold outer = subscribed(Locks.connect(proxy.uri())).acquire("outer", LONG);
        Request enclosing = outer.lease.request;
        take("k");
        proxy.fallsSilentAt.set("BLOCK");
        var waiter = new Task<>(() -> outer.acquire("k"));
        eventually("the waiter blocks", () -> proxy.fallsSilentAt.get() == null);
        waiter.thread.interrupt();
        eventually("the request has ended", () -> server.calls("lock.release") > 0);
        free("k");
        assertNull(server.call("LOCK.ACQUIRE", "k", enclosing.owner.name, LEASE_MS), "a delayed request is granted");
    }

    @Test
    void aBlockTakesAtMostHalfOfTheClientsTimeout() throws Exception {
        var source = new TimeoutOptions.TimeoutSource() {
            // Other commands have no timeout, so that a busy machine fails none.
            @Override
            public long getTimeout(RedisCommand<?, ?, ?> command) {
                return isAcquisition(command) && !wordsOf(command).contains("QUEUE") ? 600 : 0;
            }
        };
        TimeoutOptions timeouts = TimeoutOptions.builder().timeoutSource(source).build();
        client.setOptions(ClientOptions.builder().timeoutOptions(timeouts).build());
        take("k");
        watched().acquireAsync("k");
        assertEquals(300, blocks.take());
    }

    /** Returns locks whose requests this test sees. */
    private Locks watched() {
        client.addListener(new CommandListener() {
            @Override
            public void commandStarted(CommandStartedEvent event) {
                if (!isAcquisition(event.getCommand())) return;
                lastAsked = Loop.now();
                List<String> words = wordsOf(event.getCommand());
                int index = words.indexOf("BLOCK");
                if (index < 0) return;
                beforeBlock.run();
                blocks.add(Long.valueOf(words.get(index + 1)));
            }
        });
        return subscribed(Locks.of(client));
    }

    /** A waiter hears only once that it is next, so its subscription must be there before. */
    private Locks subscribed(Locks own) {
        eventually(
                "both Locks have subscribed",
                () -> server.redis().pubsubChannels("*:grants:*").size() == 2);
        return closeLater(own);
    }

    private static void pause() {
        Loop.await(new CompletableFuture<>(), 100);
    }

    private static boolean isAcquisition(RedisCommand<?, ?, ?> command) {
        return command.getType().toString().equals("LOCK.ACQUIRE");
    }

    private static List<String> wordsOf(RedisCommand<?, ?, ?> command) {
        ByteBuf buffer = Unpooled.buffer();
        command.getArgs().encode(buffer);
        return buffer.toString(UTF_8)
                .lines()
                .filter(line -> !line.startsWith("$"))
                .toList();
    }
}
