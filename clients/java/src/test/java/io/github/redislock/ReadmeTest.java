package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

/** Runs the examples of README.md. The script test-install runs its first program. */
@NullUnmarked
class ReadmeTest extends Scene {
    private record Booking(long token) {}

    @Test
    void thisFileHasEachExample() throws Exception {
        String source = Files.readString(Path.of("src/test/java/io/github/redislock/ReadmeTest.java"));
        String page = Files.readString(Path.of("README.md"))
                .replace("redis-1,redis-2,redis-3", "\" + address + \"")
                .replace("\"redis://redis-1:6379\"", "node.uri()")
                .replaceAll("\"redis-\\d\", 26379", "\"127.0.0.1\", sentinel.port")
                .replace("mymaster", "main");
        List<String> parts = List.of(page.split("```java\n", -1));
        assertTrue(parts.size() > 2, "the page has examples after its first program");
        for (String part : parts.subList(2, parts.size())) {
            String example = part.substring(0, part.indexOf("```"));
            assertTrue(source.replaceAll("\\s", "").contains(example.replaceAll("\\s", "")), example);
        }
    }

    @Test
    void anUpdateBooksOnlyAFreeSeat() throws Exception {
        LockOptions options = LockOptions.defaults();
        for (int call = 0; call < 2; call++) {
            locks.update(
                    "seat:42",
                    List.of(List.of("GET", "seat:42:guest")),
                    options,
                    replies ->
                            replies.getFirst() == null ? List.of(List.of("SET", "seat:42:guest", "alice")) : List.of());
        }
        assertEquals("alice", server.redis().get("seat:42:guest"));
        assertEquals(1, server.calls("lock.commit"));
    }

    @Test
    void theOptionsAdmitFurtherHolders() throws Exception {
        server.call("SET", "prices:tea", 3);
        server.call("LOCK.ACQUIRE", "prices", "other", 600_000, "SHARED");
        server.call("LOCK.ACQUIRE", "printers", "one", 600_000, "LIMIT", 3);
        server.call("LOCK.ACQUIRE", "printers", "two", 600_000, "LIMIT", 3);
        LockOptions options = LockOptions.defaults().withWait(Duration.ofSeconds(5));
        String price;

        // One of many readers:
        try (Hold hold = locks.acquire("prices", options.withShared())) {
            price = (String) hold.guard("GET", "prices:tea");
        }

        // A semaphore:
        try (Hold hold = locks.acquire("printers", options.withLimit(3))) {
            hold.commit(List.of("RPUSH", "printers:jobs", "invoice"));
        }

        // Two keys at once, without blocking the thread:
        CompletableFuture<Booking> booking =
                locks.runAsync(List.of("seat:1", "seat:2"), options, hold -> book(hold.token()));

        assertEquals("3", price);
        assertEquals("invoice", server.redis().lpop("printers:jobs"));
        assertEquals(1, server.calls("lock.commit"));
        assertTrue(booking.get().token() > 0);
    }

    @Test
    void connectsToSentinels() throws Exception {
        Server sentinel = closeLater(Server.sentinel(server));
        String address = "127.0.0.1:" + sentinel.port;
        Locks locks = Locks.connect("redis-sentinel://" + address + "#main");
        expectGuardedWrite(locks, server);
    }

    @Test
    void connectsToSentinelsWithAPassword() throws Exception {
        Server sentinel = closeLater(Server.sentinel(server));
        sentinel.call("ACL", "SETUSER", "default", "resetpass", ">other-secret");
        RedisURI uri = RedisURI.builder()
                .withSentinelMasterId("main")
                .withSentinel("127.0.0.1", sentinel.port, "other-secret")
                .withSentinel("127.0.0.1", sentinel.port, "other-secret")
                .withSentinel("127.0.0.1", sentinel.port, "other-secret")
                .build();
        RedisClient client = RedisClient.create(uri);
        Locks locks = Locks.of(client, uri);
        closeLater(client);
        expectGuardedWrite(locks, server);
    }

    @Test
    void connectsToACluster() throws Exception {
        String bus = "cluster-port " + Server.freePort();
        Server node = closeLater(new Server("cluster-enabled yes", "cluster-announce-ip 127.0.0.1", bus));
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
        eventually("the cluster is up", () -> node.redis().clusterInfo().contains("cluster_state:ok"));
        Locks locks = Locks.connectCluster(node.uri());
        expectGuardedWrite(locks, node);
    }

    private static CompletableFuture<Booking> book(long token) {
        return CompletableFuture.completedFuture(new Booking(token));
    }

    private void expectGuardedWrite(Locks own, Server master) throws InterruptedException {
        try (Hold hold = closeLater(own).acquire("{k}")) {
            hold.guard("SET", "{k}:guest", "alice");
        }
        assertEquals("alice", master.redis().get("{k}:guest"));
    }
}
