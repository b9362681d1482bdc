package io.github.redislock.shedlock;

import static io.github.redislock.Server.eventually;
import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static java.util.Objects.requireNonNull;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import io.github.redislock.Log;
import io.github.redislock.Server;
import io.lettuce.core.RedisClient;
import io.lettuce.core.event.command.CommandListener;
import io.lettuce.core.event.command.CommandStartedEvent;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** Inherits ShedLock's published suite. */
class FencedLockProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
    @AutoClose
    private static final Server SERVER = new Server();

    @AutoClose
    private static final Locks LOCKS = Locks.connect(SERVER.uri());

    private final ExtensibleLockProvider provider = new FencedLockProvider(LOCKS);
    private final ExtensibleLockProvider brief = withShortLeases(LOCKS);
    private final String key = "job-lock:default:" + LOCK_NAME1;

    /** The program that crashes. */
    static final class Crash {
        public static void main(String[] arguments) throws InterruptedException {
            LockOptions options = LockOptions.defaults().withTtl(ofSeconds(2)).withShortLeases();
            var provider = new FencedLockProvider(Locks.connect(arguments[0]), "default", "job-lock", options);
            if (provider.lock(new LockConfiguration(Instant.now(), arguments[1], ofHours(12), ZERO))
                    .isPresent()) Thread.sleep(60_000);
        }

        private Crash() {}
    }

    @Override
    protected ExtensibleLockProvider getLockProvider() {
        return provider;
    }

    /** The suite has leases of 2 ms, which count as longer. A lock that was not released has 8 s or more left. */
    @Override
    protected void assertUnlocked(String name) {
        eventually("the lock is free", () -> {
            long restMs = restMs();
            assertTrue(restMs <= 1000, restMs + " ms are left");
            return restMs == 0;
        });
    }

    @Override
    protected void assertLocked(String name) {
        assertEquals(1L, SERVER.info(key, "holders"));
    }

    @Test
    void aJobWhoseKeyHoldsOtherDataIsLoggedOnce() {
        SERVER.redis().rpush("job-lock:default:blocked", "data");
        assertEquals(0, Log.count("default:blocked"));
        var job = new LockConfiguration(Instant.now(), "blocked", ofHours(1), ZERO);
        for (int turn = 0; turn < 3; turn++) assertTrue(provider.lock(job).isEmpty());
        assertEquals(1, Log.count("default:blocked"));
        SERVER.redis().del("job-lock:default:blocked");
    }

    @Test
    void anInterruptedThreadUnlocks() {
        SimpleLock lock = lock(provider, ofHours(1), ZERO);
        Thread.currentThread().interrupt();
        lock.unlock();
        assertTrue(Thread.interrupted());
        assertUnlocked(LOCK_NAME1);
    }

    @Test
    void aLateUnlockLeavesTheLockOfAnother() {
        SimpleLock late = lock(provider, Duration.ofMillis(50), ZERO);
        assertUnlocked(LOCK_NAME1);
        SimpleLock next = lock(provider, ofHours(1), ZERO);
        late.unlock();
        assertLocked(LOCK_NAME1);
        next.unlock();
    }

    @Test
    void withShortLeasesACrashFreesALockOfTwelveHoursAfterTheTtl() throws IOException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        var command =
                new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", Crash.class.getName(), SERVER.uri(), LOCK_NAME1);
        command.environment().put("CLASSPATH", System.getProperty("java.class.path"));
        Process job = command.redirectErrorStream(true)
                .redirectOutput(ProcessBuilder.Redirect.DISCARD)
                .start();
        try {
            eventually("the job has its lock", () -> restMs() > 0);
        } finally {
            job.destroyForcibly();
        }
        assertTrue(restMs() <= 2000);
        eventually("the lock is free", () -> restMs() == 0);
        lock(provider, ofHours(12), ZERO).unlock();
    }

    @Test
    void aJobKeepsItsWholeLockWhenTheLocksClose() {
        try (Locks closing = Locks.connect(SERVER.uri())) {
            SimpleLock lock = lock(new FencedLockProvider(closing), ofHours(1), ZERO);
            assertTrue(restMs() > 3_000_000 && restMs() <= 3_600_000);
            assertTrue(lock.extend(ofHours(2), ZERO).isPresent());
            eventually("the extension is stored", () -> restMs() > 7_000_000);
        }
        assertTrue(restMs() > 7_000_000);
        SERVER.redis().del(key);
    }

    @Test
    void aLockAboveTheLongestLeaseGetsThatLeaseAndEndsWithLockAtLeastFor() {
        SimpleLock lock = lock(provider, ofHours(100), ofHours(1));
        assertTrue(restMs() > ofHours(23).toMillis());
        lock.unlock();
        eventually("only lockAtLeastFor is left", () -> restMs() <= 3_600_000);
        assertTrue(restMs() > 3_000_000);
    }

    @Test
    void lockAtLeastForIsOnTheServerFromTheStart() {
        SimpleLock lock = lock(brief, ofHours(100), ofHours(1));
        assertTrue(restMs() > 3_000_000 && restMs() <= 3_600_000);
        lock.unlock();
        assertTrue(restMs() > 3_000_000);
    }

    @Test
    void lockAtLeastForOfAnExtensionIsOnTheServerAtOnce() {
        SimpleLock first = lock(brief, ofHours(100), ZERO);
        assertThrows(LockException.class, () -> first.extend(ofHours(100), ofHours(100)));
        SimpleLock second = first.extend(ofHours(100), ofHours(1)).orElseThrow();
        assertTrue(restMs() > 3_000_000);
        second.unlock();
    }

    @Test
    void anExtensionOutlastsAPassingRefusal() {
        try (var server = new Server();
                Locks locks = Locks.connect(server.uri())) {
            SimpleLock lock = lock(withShortLeases(locks), ofHours(100), ZERO);
            server.redis().configSet("min-replicas-to-write", "1");
            var extended = CompletableFuture.supplyAsync(() -> lock.extend(ofHours(100), ofHours(1)));
            eventually("it is refused", () -> server.redis().info("errorstats").contains("NOREPLICAS"));
            server.redis().configSet("min-replicas-to-write", "0");
            assertTrue(extended.join().isPresent());
            assertTrue((Long) server.holder(key, "ttl-ms") > 3_000_000);
        }
    }

    @Test
    void aLockThatCannotBeExtendedIsReleased() throws InterruptedException {
        SimpleLock lock = lock(provider, ofHours(1), ZERO)
                .extend(Duration.ofMillis(1), ZERO)
                .orElseThrow();
        Thread.sleep(5);
        assertTrue(lock.extend(ofHours(1), ZERO).isEmpty());
        eventually("the lock is free", () -> restMs() == 0);
    }

    @Test
    void aRefusalIsAnErrorAndNoSkippedJob() {
        assertThrows(LockException.class, () -> lock(provider, ofHours(100), ofHours(100)));
        assertEquals(0, restMs());
    }

    @Test
    void aLockThatIsShorterThanTheRoundTripIsGranted() {
        try (RedisClient client = RedisClient.create(SERVER.uri())) {
            client.addListener(new CommandListener() {
                @Override
                public void commandStarted(CommandStartedEvent event) {
                    new CompletableFuture<>()
                            .completeOnTimeout("", 20, TimeUnit.MILLISECONDS)
                            .join();
                }
            });
            try (Locks slow = Locks.of(client)) {
                lock(new FencedLockProvider(slow), Duration.ofMillis(2), ZERO).unlock();
            }
        }
    }

    @Test
    void theOldProviderAndOursExcludeEachOther() {
        var factory = new LettuceConnectionFactory("127.0.0.1", SERVER.port);
        factory.start();
        try {
            exclude(new RedisLockProvider(factory), provider);
            exclude(new RedisLockProvider(factory, "shop"), new FencedLockProvider(LOCKS, "shop"));
            exclude(
                    new FencedLockProvider(LOCKS, "shop", "jobs", LockOptions.defaults()),
                    new RedisLockProvider(factory, "shop", "jobs"));
        } finally {
            factory.destroy();
        }
    }

    private static ExtensibleLockProvider withShortLeases(Locks locks) {
        return new FencedLockProvider(
                locks, "default", "job-lock", LockOptions.defaults().withShortLeases());
    }

    private void exclude(LockProvider first, LockProvider second) {
        SimpleLock lock = lock(first, ofHours(1), ZERO);
        assertTrue(second.lock(lockConfig(LOCK_NAME1)).isEmpty());
        lock.unlock();
    }

    private SimpleLock lock(LockProvider from, Duration atMost, Duration atLeast) {
        return from.lock(lockConfig(LOCK_NAME1, atMost, atLeast)).orElseThrow();
    }

    private long restMs() {
        var holders = (List<?>) SERVER.info(key, "held-by");
        return holders.isEmpty()
                ? 0
                : Math.max(
                        1, (Long) requireNonNull(Server.fieldsOf(holders.get(0)).get("ttl-ms")));
    }
}
