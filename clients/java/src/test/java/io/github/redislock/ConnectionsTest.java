package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SslOptions;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.event.command.CommandListener;
import io.lettuce.core.event.command.CommandStartedEvent;
import io.lettuce.core.protocol.ProtocolVersion;
import io.lettuce.core.resource.ClientResources;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

@NullUnmarked
@SuppressWarnings("LockNotBeforeTry") // The server of a test ends with its locks.
class ConnectionsTest extends Scene {
    private Locks behind(Proxy proxy) {
        // The client of a user reconnects, and then sends the commands without a reply again.
        return closeLater(Locks.of(closeLater(RedisClient.create(proxy.uri()))));
    }

    private static String failureOf(Locks locks, String key) {
        return assertThrows(LockException.class, () -> locks.acquire(key)).getMessage();
    }

    /** Waits until no other connection than the test's own has sent a command for 5 s. */
    private static void awaitRest(Server server) {
        awaitIdle(server, 5);
    }

    /** Waits until all connections except the test's own have been idle for this many seconds, from 1 to 10. */
    private static void awaitIdle(Server server, int seconds) {
        Pattern recent = Pattern.compile(" idle=[0-" + (seconds - 1) + "] ");
        eventually(
                "the package is idle",
                () -> recent.matcher(server.redis().clientList()).results().count() == 1);
    }

    /** Acts like the server's `timeout`, and makes further openings slow. */
    private void closeConnections(Proxy proxy, int openingMs) throws InterruptedException {
        // The constructor does not await all openings. After a failed one, the package would not await the next.
        awaitIdle(server, 2);
        proxy.openingMs = openingMs;
        server.call("CLIENT", "KILL", "TYPE", "normal");
        Thread.sleep(200); // The package notices it.
    }

    /** Waits for a lock, so that the subscription is used too. */
    static void useAllConnections(Locks locks) throws Exception {
        Hold first = locks.acquire(List.of("{ü}a", "{ü}b"), LONG);
        var second = locks.acquireAsync("{ü}a");
        assertEquals(
                List.of(1L, true),
                List.of(first.guard("INCR", "{ü}n"), locks.lock("{ü}b").isLocked()));
        assertTrue(locks.lock("{ü}b").remaining().toMinutes() > 5);
        first.close();
        Hold hold = second.get();
        locks.lock("{ü}a").forceUnlock();
        hold.lost().get(8000, MILLISECONDS);
    }

    @Test
    void aGuardedCommandIsNeverSentTwice() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        try (Hold hold = behind(proxy).acquire("k")) {
            for (long turn = 1; turn <= 10; turn++) {
                proxy.losesReplyTo.set("LOCK.GUARD");
                assertTrue(assertThrows(LockException.class, () -> hold.guard("INCR", "n"))
                        .getMessage()
                        .contains("may have run"));
                Thread.sleep(150); // Lettuce would reconnect.
                assertEquals(2 * turn, hold.guard("INCR", "n"));
            }
        }
    }

    @Test
    void aRequestWithoutAWaitIsRepeatedAfterAnIdleConnectionWasForgotten() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        // After slow openings, a request allows more time for the next one. A busy machine can need that time.
        proxy.openingMs = 1500;
        Locks remote = behind(proxy);
        awaitRest(server);
        proxy.openingMs = 0;
        proxy.fallsSilentAt.set("LOCK.ACQUIRE");
        assertTrue(remote.lock("k", LONG).tryLock());
        assertEquals(2, server.calls("lock.acquire"));
    }

    @Test
    void aQueryAfterARestSurvivesForgottenConnections() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        FencedLock lock = behind(proxy).lock("k");
        take("k");
        assertTrue(lock.isLocked());
        awaitRest(server);
        proxy.fallsSilentAt.set("");
        assertTrue(lock.isLocked());
    }

    @Test
    void aRequestAfterARestAsksTheSentinelsFirst() throws Exception {
        Server sentinel = closeLater(Server.sentinel(server));
        Server next = closeLater(new Server());
        String address = "redis-sentinel://127.0.0.1:" + sentinel.port + "#main";
        Locks ofAddress = closeLater(Locks.connect(address));
        awaitRest(sentinel);
        sentinel.call("SENTINEL", "REMOVE", "main");
        sentinel.call("SENTINEL", "MONITOR", "main", "127.0.0.1", next.port, 1);
        ofAddress.acquire("b").close();
        assertEquals(0, server.calls("lock.acquire"));
    }

    @Test
    void aRequestWithoutAWaitGetsTheTimeThatOpeningsHaveTaken() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        proxy.openingMs = Connection.MAX_SILENCE_MS + 1000;
        Locks remote = behind(proxy);
        awaitRest(server);
        proxy.fallsSilentAt.set("LOCK.ACQUIRE");
        assertTrue(remote.lock("k", LONG).tryLock());
    }

    @Test
    void aShortWaitAwaitsAnOpeningThatIsSlowerThanUsual() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = behind(proxy);
        closeConnections(proxy, 1600);
        assertTrue(remote.lock("k", LONG).tryLock(300, MILLISECONDS));
    }

    @Test
    void aShortWaitAwaitsTheFirstOpeningAfterARefusal() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        proxy.losesReplyTo.set("HELLO");
        Locks remote = behind(proxy);
        proxy.openingMs = 1500;
        assertTrue(remote.lock("k", LONG).tryLock(300, MILLISECONDS));
    }

    @Test
    void anOpeningTakesNoTimeFromAFixedLease() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = behind(proxy);
        closeConnections(proxy, 2000);
        Hold hold = remote.acquire("k", LONG.withFixedLease(Duration.ofSeconds(10)));
        assertTrue(hold.lease.remainingMs() > 8000);
    }

    @Test
    void aWaiterPollsIfTheSubscriptionWasForgottenInARest() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        Locks remote = behind(proxy);
        take("k");
        awaitRest(server);
        proxy.fallsSilentAt.set("PING");
        assertFalse(remote.lock("k", LONG).tryLock(1500, MILLISECONDS));
        assertTrue(server.calls("lock.acquire") > 5);
    }

    @Test
    void lastingErrorsMultiplyNoCommands() throws Exception {
        Hold hold = locks.acquire("held", LONG);
        Router router = hold.lease.request.router;
        server.redis().configSet("min-replicas-to-write", "1");
        double begun = Loop.now();
        router.loop.run(hold.lease::wake);
        assertThrows(LockException.class, () -> locks.acquire("k", LONG.withWait(Duration.ofSeconds(3))));
        Matcher errors = Pattern.compile("NOREPLICAS:count=(\\d+)")
                .matcher(server.redis().info("errorstats"));
        assertTrue(errors.find());
        assertTrue(Long.parseLong(errors.group(1)) < 20 + (Loop.now() - begun) / 100, errors.group());
        eventually(
                "the release ends with the position, long before the ttl",
                () -> CompletableFuture.supplyAsync(router.listeners::size, router.loop::run)
                                .join()
                        == 1);
    }

    @Test
    void noCommandIsSentInTheThreadOfACaller() throws Exception {
        RedisClient client = closeLater(RedisClient.create(server.uri()));
        Set<String> senders = ConcurrentHashMap.newKeySet();
        client.addListener(new CommandListener() {
            @Override
            public void commandStarted(CommandStartedEvent event) {
                senders.add(Thread.currentThread().getName());
            }
        });
        useAllConnections(closeLater(Locks.of(client)));
        assertEquals(Set.of("redis-lock-loop"), senders);
    }

    @Test
    void aClientWithSentinelsNeedsItsUri() throws Exception {
        String cure = "Locks.of(client, uri)";
        Server sentinel = closeLater(Server.sentinel(server));
        RedisClient client = closeLater(RedisClient.create("redis-sentinel://127.0.0.1:" + sentinel.port + "#main"));
        expectRefusal(cure, () -> Locks.of(client));
        sentinel.call("ACL", "SETUSER", "default", "-sentinel|masters");
        expectRefusal(cure, () -> Locks.of(client));

        // Without a master at the start, the refusal comes later.
        sentinel.call("SENTINEL", "REMOVE", "main");
        FencedLock lock = closeLater(Locks.of(client)).lock("k");
        sentinel.call("SENTINEL", "MONITOR", "main", "127.0.0.1", server.port, 1);
        eventually("a request is refused", () -> {
            try {
                lock.lock();
            } catch (LockException e) {
                return e.getMessage().contains(cure);
            }
            lock.unlock();
            return false;
        });
    }

    @Test
    void theFirstRequestForADeadMasterGoesToItsSuccessor() throws Exception {
        int bus = Server.freePort();
        Server first = masterOfAllSlots(bus);
        Server dead = nodeThatMeets(first, bus);
        String id = dead.redis().clusterMyId();
        eventually("they have met", () -> first.redis().clusterNodes().contains(id));
        long slot = first.redis().clusterKeyslot("k");
        first.call("CLUSTER", "SETSLOT", slot, "NODE", id);
        Locks cluster = closeLater(Locks.connectCluster(first.uri()));
        dead.signal("KILL");
        first.call("CLUSTER", "SETSLOT", slot, "NODE", first.redis().clusterMyId());
        assertTrue(cluster.lock("k").tryLock());
    }

    @Test
    void theDatabaseAndTheUserOfAnAddressCount() throws Exception {
        server.call("ACL", "SETUSER", "app", "on", ">s/e#c", "~*", "&*", "+@all", "-ping");
        String address = "@127.0.0.1:" + server.port;
        Hold hold = closeLater(Locks.connect("redis://app:s%2Fe%23c" + address + "?db=2"))
                .acquire("k");
        assertEquals(0, server.redis().exists("k"));
        server.redis().select(2);
        assertEquals(hold.token(), server.holder("k", "token"));
        assertTrue(failureOf(closeLater(Locks.connect("redis://app:wrong" + address)), "k")
                .contains("WRONGPASS"));
    }

    @Test
    void anAddressThatLettuceMisreadsIsRefusedWithoutItsPassword() {
        String host = "127.0.0.1:" + server.port;
        for (String address : List.of(
                host + "/1?db=2",
                host + "/0?database=2",
                host + "?db=hidden",
                host + "?username=default",
                host + "?password=hidden",
                ":hidden@" + host + "," + host,
                ":hidden^@" + host,
                ":a/hidden@" + host,
                ":hidden#a@" + host,
                ":hidden?a@" + host,
                ":hidden")) {
            expectRefusal("the address of redis-lock", () -> Locks.connect("redis://" + address));
            expectRefusal("the address of redis-lock", () -> Locks.connectCluster("redis://" + address));
        }
        expectRefusal("different databases", () -> Locks.connectCluster(server.uri() + "/1", server.uri() + "/2"));
    }

    @Test
    void anAddressHasTheSyntaxOfLettuce() {
        String host = "127.0.0.1:" + server.port;
        for (String scheme : List.of("redis+sentinel", "redis+cluster", "redis+majority", "unix")) {
            assertThrows(IllegalArgumentException.class, () -> Locks.connect(scheme + "://" + host + "/2"), scheme);
        }
        assertEquals(
                2, Addresses.parse("redis://" + host + "/2?db=2&protocol=3").getDatabase());
        assertEquals(2, Addresses.parse("redis-socket:///run/redis@1.sock?db=2").getDatabase());
        for (String address : List.of("[::1]:1", "my_host", host + "?clientName=app@host")) {
            assertEquals(0, Addresses.parse("redis://" + address).getDatabase());
        }
        assertEquals(
                2,
                Addresses.parse("redis-sentinel://" + host + "," + host + "/2#main")
                        .getDatabase());
    }

    @Test
    void aClusterIgnoresTheDatabaseOfItsUri() throws Exception {
        Server master = masterOfAllSlots(Server.freePort());
        RedisURI uri = RedisURI.create(master.uri() + "/1");
        Locks own = closeLater(Locks.of(closeLater(RedisClusterClient.create(uri)), uri));
        try (Hold hold = own.acquire("k")) {
            assertEquals(hold.token(), master.holder("k", "token"));
        }
    }

    @Test
    void theSentinelsHaveAPasswordOfTheirOwn() throws Exception {
        Server sentinel = closeLater(Server.sentinel(server));
        sentinel.call("ACL", "SETUSER", "default", "resetpass", ">other-secret");
        RedisURI uri = RedisURI.builder()
                .withSentinelMasterId("main")
                .withSentinel("127.0.0.1", sentinel.port, "other-secret")
                .withDatabase(2)
                .build();
        uri.getSentinels().get(0).setDatabase(2); // Lettuce ignores that.
        RedisClient client = closeLater(RedisClient.create(uri));
        try (Locks own = Locks.of(client, uri);
                Hold hold = own.acquire("k")) {
            hold.guard("SET", "guest", "alice");
        }
        assertEquals("alice", client.connect().sync().get("guest"), "the client stays open");
    }

    @Test
    void aSentinelAndANodeMayOpenSlowly() throws Exception {
        Proxy sentinel = closeLater(new Proxy(closeLater(Server.sentinel(server)).port));
        Proxy node = closeLater(new Proxy(masterOfAllSlots(Server.freePort()).port));
        sentinel.openingMs = Connection.MAX_SILENCE_MS + 1000;
        node.openingMs = sentinel.openingMs;
        var cluster = new Task<>(() -> Locks.connectCluster(node.uri()));
        Locks named = closeLater(Locks.connect(sentinel.uri().replace("redis:", "redis-sentinel:") + "#main"));
        assertTrue(named.lock("k").tryLock());
        assertTrue(closeLater(cluster.get()).lock("k").tryLock());
    }

    @Test
    void theClientsOwnTimeoutEndsNoWait() throws Exception {
        Proxy proxy = closeLater(new Proxy(server.port));
        proxy.openingMs = 600_000;
        Locks remote = closeLater(Locks.connect(proxy.uri() + "?timeout=4s"));
        var patient = remote.acquireAsync("patient");
        assertThrows(LockException.class, () -> remote.lock("k").tryLock());
        proxy.openingMs = 0;
        patient.get();
        assertEquals(0, server.calls("lock.release"));
    }

    @Test
    void aWrongAddressOrClientFailsAtOnce() throws Exception {
        int port = Server.freePort();
        assertTrue(failureOf(closeLater(Locks.connect("redis://127.0.0.1:" + port)), "k")
                .contains(":" + port));
        assertThrows(IllegalArgumentException.class, () -> Locks.of(closeLater(RedisClient.create())));
    }

    @Test
    void theShutdownOfTheClientEndsWaitsAndHolds() throws Exception {
        ClientResources shared = ClientResources.create();
        closeLater(shared::shutdown);
        RedisClient client = RedisClient.create(shared, server.uri());
        Locks own = closeLater(Locks.of(client));
        Hold hold = own.acquire("k", LONG);
        var waiter = new Task<>(() -> failureOf(own, "k"));
        server.expectWaiters("k", 1);
        String owner = (String) server.holder("k", "owner");
        eventually("the subscription works", () -> {
            for (String channel : server.redis().pubsubChannels("*:grants:*")) server.call("PUBLISH", channel, owner);
            return server.calls("lock.extend") > 0;
        });
        client.shutdown();
        assertTrue(waiter.get(30_000, MILLISECONDS).startsWith("lock k: "));
        assertTrue(hold.lost().get(30_000, MILLISECONDS).getMessage().contains("the Redis client is closed"));
    }

    @Test
    void theShutdownOfTheClientEndsAHoldWithoutASubscription() throws Exception {
        RedisClient client = RedisClient.create(server.uri());
        Hold hold = closeLater(Locks.of(client)).acquire("k", LONG);
        eventually("both have subscribed", () -> server.redis().pubsubChannels().size() == 2);
        server.redis().configSet("maxclients", "1");
        server.call("CLIENT", "KILL", "TYPE", "pubsub");
        Thread.sleep(500); // The holder checks its lock.
        client.shutdown();
        assertTrue(hold.lost().get(30_000, MILLISECONDS).getMessage().contains("the Redis client is closed"));
    }

    @Test
    void aClientWithResp2AndAShortTimeoutWorksAndStaysOpen() throws Exception {
        RedisClient client = closeLater(RedisClient.create(server.uri() + "?timeout=2s"));
        client.setOptions(
                ClientOptions.builder().protocolVersion(ProtocolVersion.RESP2).build());
        try (Locks own = Locks.of(client)) {
            useAllConnections(own);
            server.call("CLIENT", "PAUSE", 2300, "WRITE");
            assertTrue(own.lock("k").tryLock());
        }
        assertEquals("PONG", client.connect().sync().ping());
    }

    @Test
    void aClusterWithTlsAndAPasswordWorks(@TempDir Path folder) throws Exception {
        String certificate = folder.resolve("cert.pem").toString();
        String key = folder.resolve("key.pem").toString();
        String request =
                "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -out \"$0\" -keyout \"$1\"";
        assertEquals(
                0,
                new ProcessBuilder("sh", "-c", request, certificate, key)
                        .start()
                        .waitFor());
        int port = Server.freePort();
        Server node = closeLater(new Server(
                "cluster-enabled yes",
                "cluster-announce-ip 127.0.0.1",
                "cluster-port " + Server.freePort(),
                "tls-cluster yes",
                "tls-port " + port,
                "tls-auth-clients no",
                "tls-cert-file " + certificate,
                "tls-key-file " + key,
                "tls-ca-cert-file " + certificate));
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
        eventually("the cluster is up", () -> node.redis().clusterInfo().contains("cluster_state:ok"));
        node.redis().configSet("requirepass", "secret");
        RedisURI uri = RedisURI.create("rediss://:secret@127.0.0.1:" + port);
        var client = closeLater(RedisClusterClient.create(uri));
        var ssl =
                SslOptions.builder().trustManager(Path.of(certificate).toFile()).build();
        client.setOptions(ClusterClientOptions.builder().sslOptions(ssl).build());
        Locks cluster = closeLater(Locks.of(client, uri));
        useAllConnections(cluster);
        assertTrue(assertThrows(LockException.class, () -> cluster.acquire(List.of("a", "b"), LONG))
                .getMessage()
                .contains("CROSSSLOT"));
    }

    @Test
    void aClusterCanReplaceAllItsNodes() throws Exception {
        int bus = Server.freePort();
        Server old = masterOfAllSlots(bus);
        Locks cluster = closeLater(Locks.connectCluster(old.uri()));
        Server next = nodeThatMeets(old, bus);
        eventually(
                "the new node knows the slots",
                () -> !next.redis().clusterSlots().isEmpty());
        next.call("CLUSTER", "REPLICATE", old.redis().clusterMyId());
        eventually("it follows", () -> next.redis().info("replication").contains("master_link_status:up"));
        next.call("CLUSTER", "FAILOVER", "TAKEOVER");
        eventually("the old node follows", () -> old.redis().info("replication").contains("role:slave"));
        cluster.acquire("a").close();
        old.signal("KILL");
        cluster.acquireAsync("b").get(30_000, MILLISECONDS).close();
    }

    @Test
    void aDeadNodeFailsNoRequestForASoundMaster() throws Exception {
        int bus = Server.freePort();
        Server master = masterOfAllSlots(bus);
        Server dead = nodeThatMeets(master, bus);
        String id = dead.redis().clusterMyId();
        eventually("they have met", () -> master.redis().clusterNodes().contains(id));
        Locks cluster = closeLater(Locks.connectCluster(master.uri()));
        dead.signal("KILL");
        for (int round = 0; round < 5; round++) {
            master.call("CLIENT", "KILL", "TYPE", "normal");
            Thread.sleep(300);
            try {
                cluster.acquire(List.of("k" + round), LONG.withWait(Duration.ZERO));
            } catch (LockException e) {
                // On a busy machine, the request can go out before the package knows that the connection has closed.
                assertFalse(String.valueOf(e.getMessage()).contains("Unable to connect"), e.getMessage());
            }
        }
    }

    @Test
    void aFrozenSentinelIsSkipped() throws Exception {
        try (var frozen = new ServerSocket(0, 50, InetAddress.getLoopbackAddress())) {
            Server sentinel = closeLater(Server.sentinel(server));
            Proxy first = closeLater(new Proxy(sentinel.port));
            String addresses =
                    List.of(first.uri(), "redis://127.0.0.1:" + frozen.getLocalPort(), sentinel.uri()).stream()
                            .map(uri -> uri.substring("redis://".length()))
                            .collect(Collectors.joining(","));
            Locks own = closeLater(Locks.connect("redis-sentinel://" + addresses + "#main"));
            first.goDown();
            server.call("CLIENT", "KILL", "TYPE", "normal");
            own.acquireAsync("k").get(30_000, MILLISECONDS).close();
        }
    }

    @Test
    void closeEndsWaitsAndConnections() throws Exception {
        take("k");
        var waiter = new Task<>(() -> failureOf(locks, "k"));
        server.expectWaiters("k", 1);
        Hold hold = locks.acquire("held", LONG);
        locks.close();
        assertTrue(waiter.get().contains("closed") && failureOf(locks, "free").contains("closed"));
        assertFalse(hold.isHeld());
        assertEquals(1, server.redis().exists("held"), "the work may go on");
        assertThrows(LockLostException.class, hold::close);
        eventually(
                "the connections end", () -> server.redis().clientList().lines().count() == 1);
        assertEquals(0L, server.info("k", "waiters"));
    }

    private Server masterOfAllSlots(int bus) {
        Server master =
                closeLater(new Server("cluster-enabled yes", "cluster-announce-ip 127.0.0.1", "cluster-port " + bus));
        master.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
        eventually("the cluster is up", () -> master.redis().clusterInfo().contains("cluster_state:ok"));
        return master;
    }

    private Server nodeThatMeets(Server master, int bus) throws Exception {
        Server node = closeLater(new Server("cluster-enabled yes", "cluster-port " + Server.freePort()));
        node.call("CLUSTER", "MEET", "127.0.0.1", master.port, bus);
        return node;
    }
}
