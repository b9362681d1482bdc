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
import java.util.concurrent.locks.Lock;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.scheduling.TaskScheduler;

/** The work of both registries. It touches no type of Spring Integration, because those differ between versions. */
abstract class Registry {
    static final Duration DEFAULT_EXPIRY = Duration.ofSeconds(60);
    /** A renewed lock whose expiry time is at least this long uses the ttl of the options. */
    private static final Duration MAX_EXPIRY_AS_TTL = Duration.ofSeconds(30);

    private final Locks locks;
    private final String prefix;
    private final Duration expireAfter;
    private final LockOptions options;
    /** The locks that are held, so that any thread can renew them. */
    private final Map<String, Hold> holds = new ConcurrentHashMap<>();

    /** Whether locks stay until they are unlocked, in place of having a fixed lease. */
    private volatile boolean renews;

    /** One of the methods that lock. */
    private interface Attempt<E extends Exception> {
        boolean enter(FencedLock lock) throws E;
    }

    Registry(Locks locks, String registryKey, Duration expireAfter, LockOptions options) {
        this.locks = Objects.requireNonNull(locks, "locks");
        this.prefix = Objects.requireNonNull(registryKey, "registryKey") + ":";
        this.expireAfter = expireAfter;
        this.options = Objects.requireNonNull(options, "options");
        optionsFor(expireAfter); // refuses a bad time now, and not at the first lock
    }

    /**
     * Is like {@link #renewLock(Object, Duration)}, with the time of the registry.
     *
     * @param lockKey the name of the lock
     */
    public void renewLock(Object lockKey) {
        renewLock(lockKey, expireAfter);
    }

    /**
     * Lets a lock that any thread holds through this registry expire later, but never earlier.
     *
     * @param lockKey the name of the lock
     * @param ttl the time from now
     */
    public void renewLock(Object lockKey, Duration ttl) {
        String key = keyOf(lockKey);
        Hold hold = holds.get(key);
        boolean isRenewed = hold != null && hold.extend(ttl);
        if (!isRenewed) throw new IllegalStateException("lock " + key + ": not held by this registry");
    }

    /**
     * Lets locks stay until they are unlocked. The package extends their leases.
     *
     * @param scheduler is not used
     */
    public void setRenewalTaskScheduler(TaskScheduler scheduler) {
        renews = true;
    }

    /**
     * Does nothing, because the registry keeps no unused locks.
     *
     * @param age is not used
     */
    public void expireUnusedOlderThan(long age) {}

    private String keyOf(Object lockKey) {
        if (lockKey instanceof String name) return prefix + name;
        throw new IllegalArgumentException("the name of a lock must be a String, not " + lockKey);
    }

    private LockOptions optionsFor(Duration ttl) {
        if (!renews) return options.withFixedLease(ttl);
        return ttl.compareTo(MAX_EXPIRY_AS_TTL) < 0 ? options.withTtl(ttl) : options;
    }

    private <E extends Exception> boolean enter(String key, Duration ttl, Attempt<E> attempt) throws E {
        FencedLock lock = locks.lock(key, optionsFor(ttl));
        try {
            if (holdOf(lock) != null) {
                // The leader election enters again and leaves at once. With a new hold, it would lead without a lock.
                lock.lockAgain();
                return true;
            }
            boolean isGranted = attempt.enter(lock);
            if (isGranted) remember(key, lock.hold());
            return isGranted;
        } catch (LockException e) {
            throw new CannotAcquireLockException(e.getMessage(), e);
        }
    }

    private void remember(String key, Hold granted) {
        // A thread that was paused after its grant must not replace the hold of its successor with a lost one.
        holds.merge(key, granted, (old, next) -> next.isHeld() ? next : old);
        // A lock that expires may never be unlocked.
        granted.lost().thenRun(() -> holds.remove(key, granted));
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
        } catch (IllegalMonitorStateException _) {
            return null;
        }
    }

    /** Has no state of its own. Its methods with a Duration are those of DistributedLock in Spring Integration 7. */
    static class RegistryLock implements Lock {
        private final Registry registry;
        private final String key;

        RegistryLock(Registry registry, Object lockKey) {
            this.registry = registry;
            this.key = registry.keyOf(lockKey);
        }

        @Override
        public void lock() {
            lock(registry.expireAfter);
        }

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

        public boolean tryLock(Duration waitTime, Duration ttl) throws InterruptedException {
            if (Thread.interrupted()) throw new InterruptedException();
            return registry.enter(key, ttl, lock -> {
                try {
                    return lock.tryLock(TimeUnit.MILLISECONDS.convert(waitTime), TimeUnit.MILLISECONDS);
                } catch (DeadlockException _) {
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

        @Override
        public final boolean equals(@Nullable Object other) {
            return other instanceof RegistryLock lock && registry.equals(lock.registry) && key.equals(lock.key);
        }

        @Override
        public final int hashCode() {
            return key.hashCode();
        }

        @Override
        public String toString() {
            return "lock " + key;
        }
    }
}
