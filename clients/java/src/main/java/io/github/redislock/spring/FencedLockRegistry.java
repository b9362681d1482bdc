package io.github.redislock.spring;

import io.github.redislock.DeadlockException;
import io.github.redislock.FencedLock;
import io.github.redislock.Hold;
import io.github.redislock.LockException;
import io.github.redislock.LockLostException;
import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;
import org.springframework.scheduling.TaskScheduler;

/**
 * Replaces the {@code RedisLockRegistry} of Spring Integration, with the same keys and the same exceptions. A lease of
 * at most 30 seconds is extended until the lock expires, so a crash frees the lock after that time.
 *
 * <pre>{@code
 * FencedLockRegistry registry = new FencedLockRegistry(locks, "shop"); // in a method with @Bean
 * registry.executeLocked("seat:42", () -> {
 *     locks.lock("shop:seat:42").hold().guard("SET", "seat:42:guest", "alice");
 * });
 * }</pre>
 *
 * <p>{@code unlock} throws {@link IllegalStateException} in a thread that does not have the lock, and {@link
 * ConcurrentModificationException} after a loss. The methods that lock throw {@link CannotAcquireLockException} if the
 * server fails, or if the thread has lost the lock and has not unlocked it yet.
 */
public final class FencedLockRegistry
        implements ExpirableLockRegistry<DistributedLock>, RenewableLockRegistry<DistributedLock> {
    private static final Duration LONGEST_TTL = Duration.ofSeconds(30);

    private final Locks locks;
    private final String prefix;
    private final Duration expireAfter;
    /** The locks that are held, so that any thread can renew them. */
    private final Map<String, Hold> holds = new ConcurrentHashMap<>();

    private volatile boolean renews;

    /** One of the methods that lock. */
    private interface Attempt<E extends Exception> {
        boolean enter(FencedLock lock) throws E;
    }

    /**
     * Makes a registry whose locks expire after 60 seconds.
     *
     * @param locks the locks, which the registry does not close
     * @param registryKey the keys are {@code REGISTRYKEY:NAME}
     */
    public FencedLockRegistry(Locks locks, String registryKey) {
        this(locks, registryKey, Duration.ofSeconds(60));
    }

    /**
     * Makes a registry whose locks expire after another time.
     *
     * @param locks the locks, which the registry does not close
     * @param registryKey the keys are {@code REGISTRYKEY:NAME}
     * @param expireAfter at least 10 ms; it counts anew when the thread enters the lock again
     */
    public FencedLockRegistry(Locks locks, String registryKey, Duration expireAfter) {
        this.locks = Objects.requireNonNull(locks, "locks");
        this.prefix = Objects.requireNonNull(registryKey, "registryKey") + ":";
        this.expireAfter = expireAfter;
        options(expireAfter); // refuses a bad time now, and not at the first lock
    }

    @Override
    public DistributedLock obtain(Object lockKey) {
        return new RegistryLock(this, keyOf(lockKey));
    }

    @Override
    public void renewLock(Object lockKey) {
        renewLock(lockKey, expireAfter);
    }

    /** Lets a lock that any thread holds through this registry expire later, but never earlier. */
    @Override
    public void renewLock(Object lockKey, Duration ttl) {
        String key = keyOf(lockKey);
        Hold hold = holds.get(key);
        if (hold == null || !hold.extend(ttl))
            throw new IllegalStateException("lock " + key + ": not held by this registry");
    }

    /** Lets locks stay until they are unlocked. The package extends their leases, and does not use the scheduler. */
    @Override
    public void setRenewalTaskScheduler(TaskScheduler scheduler) {
        renews = true;
    }

    /** Does nothing, because the registry keeps no unused locks. */
    @Override
    public void expireUnusedOlderThan(long age) {}

    private String keyOf(Object lockKey) {
        if (lockKey instanceof String name) return prefix + name;
        throw new IllegalArgumentException("the name of a lock must be a String, not " + lockKey);
    }

    private LockOptions options(Duration ttl) {
        LockOptions options = LockOptions.defaults();
        Duration lease = ttl.compareTo(LONGEST_TTL) < 0 ? ttl : LONGEST_TTL;
        return renews ? options.withTtl(lease) : options.withTtl(LONGEST_TTL).withAtMost(ttl);
    }

    private <E extends Exception> boolean enter(String key, Duration ttl, Attempt<E> attempt) throws E {
        FencedLock lock = locks.lock(key, options(ttl));
        try {
            if (holdOf(lock) != null) {
                // The leader election enters again and leaves at once. With a new hold, it would lead without a lock.
                lock.lockAgain();
            } else if (attempt.enter(lock)) {
                Hold granted = lock.hold();
                holds.merge(key, granted, (old, next) -> next.isHeld() ? next : old);
                granted.lost().thenRun(() -> holds.remove(key, granted));
            } else {
                return false;
            }
            return true;
        } catch (LockException e) {
            throw new CannotAcquireLockException(e.getMessage(), e);
        }
    }

    private void leave(String key) {
        FencedLock lock = locks.lock(key);
        Hold hold = holdOf(lock);
        if (hold == null) throw new IllegalStateException(lock + ": not held by this thread");
        if (lock.getHoldCount() <= 1) holds.remove(key, hold);
        try {
            lock.unlock();
        } catch (LockLostException e) {
            throw new ConcurrentModificationException(e.getMessage(), e);
        }
    }

    /** Returns the hold of this thread, even if it is lost. */
    private static @Nullable Hold holdOf(FencedLock lock) {
        try {
            return lock.hold();
        } catch (IllegalMonitorStateException e) {
            return null;
        }
    }

    private record RegistryLock(FencedLockRegistry registry, String key) implements DistributedLock {
        @Override
        public void lock() {
            lock(registry.expireAfter);
        }

        @Override
        public void lock(Duration ttl) {
            registry.enter(key, ttl, lock -> {
                lock.lock();
                return true;
            });
        }

        @Override
        public void lockInterruptibly() throws InterruptedException {
            if (Thread.interrupted()) throw new InterruptedException();
            registry.enter(key, registry.expireAfter, lock -> {
                lock.lockInterruptibly();
                return true;
            });
        }

        @Override
        public boolean tryLock() {
            return registry.enter(key, registry.expireAfter, FencedLock::tryLock);
        }

        @Override
        public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
            return tryLock(Duration.ofMillis(unit.toMillis(time)), registry.expireAfter);
        }

        @Override
        public boolean tryLock(Duration waitTime, Duration ttl) throws InterruptedException {
            if (Thread.interrupted()) throw new InterruptedException();
            return registry.enter(key, ttl, lock -> {
                try {
                    return lock.tryLock(TimeUnit.MILLISECONDS.convert(waitTime), TimeUnit.MILLISECONDS);
                } catch (DeadlockException e) {
                    return false; // The wait would have ended in this way.
                }
            });
        }

        @Override
        public void unlock() {
            registry.leave(key);
        }

        @Override
        public Condition newCondition() {
            return registry.locks.lock(key).newCondition();
        }
    }
}
