package io.github.redislock.shedlock;

import io.github.redislock.Hold;
import io.github.redislock.LockException;
import io.github.redislock.LockLostException;
import io.github.redislock.LockOptions;
import io.github.redislock.LockTakenException;
import io.github.redislock.Locks;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.slf4j.LoggerFactory;

/**
 * Gives ShedLock its locks. The server stores the whole of {@code lockAtMostFor}, so a job keeps its lock through an
 * outage, and even after a crash. With {@link LockOptions#withShortLeases}, the lock is freed after the ttl in both
 * cases.
 *
 * <pre>{@code
 * LockProvider provider = new FencedLockProvider(locks); // in a method with @Bean
 * }</pre>
 *
 * <p>The keys are those of ShedLock's Redis providers, so programs with either provider exclude each other.
 */
public final class FencedLockProvider implements ExtensibleLockProvider {
    private static final Duration MIN_TTL = Duration.ofMillis(10);
    /** Replaces a lockAtMostFor that is shorter than the round trip. */
    private static final Duration SLOW_LEASE = Duration.ofSeconds(1);

    private final Locks locks;
    private final String prefix;
    private final LockOptions options;
    /** The jobs that were logged because their keys held no lock of ours. */
    private final Set<String> logged = ConcurrentHashMap.newKeySet();

    /**
     * Makes a provider with the keys {@code job-lock:default:NAME}.
     *
     * @param locks the locks, which the provider does not close
     */
    public FencedLockProvider(Locks locks) {
        this(locks, "default");
    }

    /**
     * Makes a provider with the keys {@code job-lock:ENVIRONMENT:NAME}.
     *
     * @param locks the locks, which the provider does not close
     * @param environment separates programs that share a server
     */
    public FencedLockProvider(Locks locks, String environment) {
        this(locks, environment, "job-lock", LockOptions.defaults());
    }

    /**
     * Makes a provider with the keys {@code KEYPREFIX:ENVIRONMENT:NAME}, and with options.
     *
     * @param locks the locks, which the provider does not close
     * @param environment separates programs that share a server
     * @param keyPrefix the start of each key
     * @param options such as short leases; ShedLock decides the wait, atLeast and the fixed lease
     */
    public FencedLockProvider(Locks locks, String environment, String keyPrefix, LockOptions options) {
        this.locks = Objects.requireNonNull(locks, "locks");
        this.prefix = Objects.requireNonNull(keyPrefix, "keyPrefix") + ":"
                + Objects.requireNonNull(environment, "environment") + ":";
        this.options = options.withWait(Duration.ZERO);
    }

    /**
     * {@return the lock, or nothing if somebody else has it}
     *
     * @throws net.javacrumbs.shedlock.support.LockException if it is unknown whether somebody else runs the job
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration job) {
        try {
            return Optional.of(acquire(job));
        } catch (LockTakenException e) {
            // A key with other data would skip the job for ever. The old provider's lock looks the same.
            boolean hasOtherData = e.getCause() != null;
            if (hasOtherData && logged.add(job.getName())) {
                LoggerFactory.getLogger(Locks.class).warn("{}, so the job is skipped", e.getMessage());
            }
            return Optional.empty();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw failure(e);
        } catch (LockException e) {
            throw failure(e);
        }
    }

    /** A request ends with a loss only if its grant came after the end of its lease. A longer lease can mend that. */
    private SimpleLock acquire(LockConfiguration job) throws InterruptedException {
        try {
            return acquire(job, MIN_TTL);
        } catch (LockLostException _) {
            return acquire(job, SLOW_LEASE);
        }
    }

    private SimpleLock acquire(LockConfiguration job, Duration shortestLease) throws InterruptedException {
        LockOptions timed = options.withFixedLease(until(job.getLockAtMostUntil(), shortestLease))
                .withAtLeast(until(job.getLockAtLeastUntil(), Duration.ZERO));
        Hold hold = locks.acquire(prefix + job.getName(), timed);
        logged.remove(job.getName());
        return new JobLock(job, hold);
    }

    private static Duration until(Instant end, Duration least) {
        Duration rest = Duration.between(ClockProvider.now(), end);
        return rest.compareTo(least) < 0 ? least : rest;
    }

    private static RuntimeException failure(Exception cause) {
        return new net.javacrumbs.shedlock.support.LockException(cause);
    }

    private static final class JobLock extends AbstractSimpleLock {
        private final Hold hold;

        JobLock(LockConfiguration job, Hold hold) {
            super(job);
            this.hold = hold;
        }

        @Override
        protected void doUnlock() {
            try {
                hold.closeAfter(until(lockConfiguration.getLockAtLeastUntil(), Duration.ZERO));
            } catch (LockLostException _) {
                // The loss is in the log. ShedLock unlocks in a finally block, where an exception would hide the job's
                // result.
            } catch (LockException e) {
                throw failure(e);
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration next) {
            boolean isValid = ClockProvider.now().isBefore(lockConfiguration.getLockAtMostUntil());
            try {
                boolean isExtended = isValid && hold.extend(next.getLockAtMostFor(), next.getLockAtLeastFor());
                if (isExtended) return Optional.of(new JobLock(next, hold));
            } catch (LockException e) {
                throw failure(e);
            }
            doUnlock(); // ShedLock never unlocks a lock that it could not extend.
            return Optional.empty();
        }
    }
}
