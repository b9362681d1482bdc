package io.github.redislock.redisson;

import static io.github.redislock.redisson.RedissonLocksTest.refused;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.Server;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.CommonOptions;

/** Has the calls that the oldest Redisson lacks. */
class NewestRedissonTest {
    @AutoClose
    private final Server server = new Server();

    @AutoClose("shutdown")
    private final RedissonClient redisson = RedissonLocksTest.wrap(server, config -> {});

    @Test
    void aNameInOptionsGivesTheSameLock() {
        CommonOptions options = CommonOptions.name("k");
        List<RLock> all = List.of(
                redisson.getLock(options),
                redisson.getFairLock(options),
                redisson.getFencedLock(options),
                redisson.getReadWriteLock(options).writeLock());
        for (RLock each : all) {
            assertTrue(each.tryLock());
            assertEquals("k", each.getName());
            assertEquals(redisson.getLock("k"), each);
        }
        assertEquals(all.size(), redisson.getLock("k").getHoldCount());
        all.forEach(RLock::unlock);
    }

    @Test
    void whatIsNotSupportedNamesTheAlternative() {
        refused("Locks.acquire", () -> redisson.getMultiLock("group", List.<Object>of("k")));
        refused("Locks.acquire", () -> redisson.getNonReentrantLock("k"));
        refused("Locks.acquire", () -> redisson.getNonReentrantFairLock("k"));
        refused("Hold.lost", () -> redisson.getLock("k").removeListener(1));
        refused("a lease in lock", () -> redisson.getLock("k").updateLeaseTime(Duration.ofSeconds(1)));
        refused("a lease in lock", () -> redisson.getLock("k").setLeaseTimeIfNotSet(Duration.ofSeconds(1)));
        assertEquals(0, server.redis().dbsize());
    }

    @Test
    void keysFollowTheNameMapperOfTheClient() {
        RedissonLocksTest.expectMappedKeys(server, RedissonLocksTest::mapToShop);
    }
}
