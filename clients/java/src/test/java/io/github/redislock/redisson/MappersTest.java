package io.github.redislock.redisson;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.Locks;
import io.github.redislock.Server;
import io.github.redislock.redisson.RedissonLocks.Stage;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.NatMapper;
import org.redisson.misc.RedisURI;

/** Tries each way in which Redisson lets a program change the address, the database or the keys, in each stage. */
@Execution(ExecutionMode.CONCURRENT)
class MappersTest {
    private static final Map<Stage, List<String>> KEYS = Map.of(
            Stage.BOTH, List.of("k", "k:redis-lock"),
            Stage.NEW_ONLY, List.of("k:redis-lock"),
            Stage.SAME_KEY, List.of("k"));

    @AutoClose
    private final Server server = new Server("rename-command SET hidden");

    /** Has the module, so that only the comparison of the databases can refuse it. */
    @AutoClose
    private final Server decoy = new Server();

    @Test
    void aNameMapperIsFollowed() {
        Config config = RedissonLocksTest.configOf(server);
        RedissonLocksTest.mapToShop(config);
        expectOnly(server.uri(), decoy.uri(), config, "shop:");
    }

    @Test
    void locksMustHaveRedissonsDatabase() {
        Config config = RedissonLocksTest.configOf(server);
        config.useSingleServer().setDatabase(3);
        server.redis().select(3);
        expectOnly(server.uri() + "/3", server.uri(), config, "");
    }

    @Test
    void locksMustHaveTheMasterOfTheNatMapper() {
        try (var sentinel = Server.sentinel(decoy)) {
            var config = new Config().setThreads(1).setNettyThreads(2);
            config.useSentinelServers()
                    .setMasterName("main")
                    .addSentinelAddress(sentinel.uri())
                    .setCheckSentinelsList(false)
                    .setMasterConnectionMinimumIdleSize(1)
                    .setSlaveConnectionMinimumIdleSize(1)
                    .setNatMapper(fromDecoyTo(server));
            expectOnly(server.uri(), sentinel.uri().replace("redis:", "redis-sentinel:") + "#main", config, "");
        }
    }

    private NatMapper fromDecoyTo(Server real) {
        return named -> named.getPort() == decoy.port ? new RedisURI(real.uri()) : named;
    }

    /** The comparison of the databases needs the command that the server has renamed. */
    private void expectOnly(String right, String wrong, Config config, String prefix) {
        config.setCommandMapper(name -> name.equalsIgnoreCase("SET") ? "hidden" : name);
        RedissonClient redisson = Redisson.create(config);
        try (Locks same = Locks.connect(right);
                Locks other = Locks.connect(wrong)) {
            for (Stage stage : Stage.values()) {
                assertThrows(IllegalArgumentException.class, () -> RedissonLocks.wrap(redisson, other, stage));
                RedissonClient wrapped = RedissonLocks.wrap(redisson, same, stage);
                List<String> keys = KEYS.getOrDefault(stage, List.of()).stream()
                        .map(prefix::concat)
                        .toList();
                for (RLock lock : List.of(
                        wrapped.getLock("k"), wrapped.getReadWriteLock("k").writeLock())) {
                    assertTrue(lock.tryLock());
                    assertEquals(Set.copyOf(keys), Set.copyOf(server.redis().keys("*")), stage.name());
                    lock.unlock();
                    eventually("no lock is held", () -> server.redis().dbsize() == 0);
                }
            }
        } finally {
            redisson.shutdown(0, 1, SECONDS);
        }
    }
}
