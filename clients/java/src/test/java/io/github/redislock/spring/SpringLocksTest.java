package io.github.redislock.spring;

import static io.github.redislock.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.Hold;
import io.github.redislock.LockException;
import io.github.redislock.Locks;
import io.github.redislock.Server;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.RedisStaticMasterReplicaConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;

class SpringLocksTest {
    private static final String HOST = "127.0.0.1";

    private final List<LettuceConnectionFactory> factories = new ArrayList<>();

    @AfterEach
    void stop() {
        factories.forEach(LettuceConnectionFactory::destroy);
    }

    @Test
    void locksUseTheUserAndTheDatabaseOfTheFactory() throws InterruptedException {
        try (var server = new Server("user app on >secret ~* &* +@all")) {
            var settings = new RedisStandaloneConfiguration(HOST, server.port);
            settings.setDatabase(3);
            settings.setUsername("app");
            settings.setPassword("secret");
            server.call("ACL", "SETUSER", "default", "-@all");
            write(start(new LettuceConnectionFactory(settings)));
            // This constructor hides the settings.
            write(start(new LettuceConnectionFactory((RedisConfiguration) settings)));
        }
    }

    @Test
    void aClusterFactoryWorks() throws InterruptedException, IOException {
        try (var server =
                new Server("cluster-enabled yes", "cluster-port " + Server.freePort(), "cluster-announce-ip " + HOST)) {
            server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
            eventually("the cluster is up", () -> server.redis().clusterInfo().contains("cluster_state:ok"));
            server.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all");
            server.call("ACL", "SETUSER", "default", "-@all");
            var settings = new RedisClusterConfiguration(List.of(HOST + ":" + server.port));
            settings.setUsername("app");
            settings.setPassword("secret");
            write(start(new LettuceConnectionFactory(settings)));
        }
    }

    @Test
    void aSentinelFactoryFollowsTheLargestEpoch() throws InterruptedException {
        try (var old = new Server();
                var next = new Server("user app on >secret ~* &* +@all");
                var cutOff = Server.sentinel(old);
                var sound = new Server(
                        "sentinel monitor main " + HOST + " " + next.port + " 1", "sentinel config-epoch main 1")) {
            var settings = new RedisSentinelConfiguration()
                    .master("main")
                    .sentinel(HOST, cutOff.port)
                    .sentinel(HOST, sound.port);
            settings.setDatabase(3);
            settings.setUsername("app");
            settings.setPassword("secret");
            settings.setSentinelPassword("other");
            for (Server sentinel : List.of(cutOff, sound)) {
                sentinel.call("ACL", "SETUSER", "default", "resetpass", ">other");
            }
            // Only the new master knows the user. On a busy machine, the first lookup may miss a reply.
            try (Locks plain = SpringLocks.of(start(new LettuceConnectionFactory(settings)));
                    Locks ofSubclass = SpringLocks.of(start(new LettuceConnectionFactory(settings) {}))) {
                Thread.sleep(2000);
                for (Locks locks : List.of(plain, ofSubclass)) {
                    try (Hold hold = locks.acquire("k")) {
                        hold.guard("INCR", "n");
                    }
                }
            }
            next.redis().select(3);
            assertEquals("2", next.redis().get("n"));
        }
    }

    /** Spring stops the factory before it closes beans, and while a test suite uses another context. */
    @Test
    void locksOutliveTheFactory() throws InterruptedException {
        try (var server = new Server()) {
            LettuceConnectionFactory factory = start(new LettuceConnectionFactory(HOST, server.port));
            try (Locks locks = SpringLocks.of(factory)) {
                factory.stop();
                try (Hold hold = locks.acquire("k")) {
                    assertEquals(hold.token(), server.holder("k", "token"));
                }
            }
            eventually(
                    "only the test is connected",
                    () -> server.redis().clientList().lines().count() == 1);
        }
    }

    @Test
    void aStaticListOfServersIsRefused() {
        try (var server = new Server()) {
            LettuceConnectionFactory factory =
                    start(new LettuceConnectionFactory(new RedisStaticMasterReplicaConfiguration(HOST, server.port)));
            String text = assertThrows(IllegalArgumentException.class, () -> SpringLocks.of(factory))
                    .toString();
            assertTrue(text.contains("Locks.connect"), text);
        }
    }

    @Test
    void aWrongPasswordFailsTheFirstLockAndNotTheStart() {
        try (var server = new Server("user app on >secret ~* &* +@all")) {
            var settings = new RedisStandaloneConfiguration(HOST, server.port);
            settings.setUsername("app");
            settings.setPassword("wrong");
            try (Locks locks = SpringLocks.of(start(new LettuceConnectionFactory(settings)))) {
                String text = assertThrows(LockException.class, () -> locks.acquire("k"))
                        .toString();
                assertTrue(text.contains("WRONGPASS"), text);
            }
        }
    }

    private LettuceConnectionFactory start(LettuceConnectionFactory factory) {
        factories.add(factory);
        factory.start();
        return factory;
    }

    /** The factory reads after the locks have closed, so they must leave its client open. */
    private static void write(LettuceConnectionFactory factory) throws InterruptedException {
        try (Locks locks = SpringLocks.of(factory);
                Hold hold = locks.acquire("k")) {
            hold.guard("SET", "{k}guest", "alice");
        }
        assertEquals("alice", new StringRedisTemplate(factory).opsForValue().getAndDelete("{k}guest"));
    }
}
