package io.github.redislock.redisson;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.github.redislock.FencedLock;
import io.github.redislock.Locks;
import io.github.redislock.internal.SafeWait;
import java.lang.reflect.Method;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.client.RedisException;
import org.redisson.client.RedisTimeoutException;
import org.slf4j.LoggerFactory;

/**
 * Handles the calls of RLock and RFencedLock with two locks: first ours, and then that of Redisson. So a holder
 * excludes the programs that take only one of them.
 *
 * @param lock our lock
 * @param ours the same lock behind Redisson's interface
 * @param theirs Redisson's lock
 */
@SafeWait("`theirs` is a proxy that calls Redisson outside the pool.")
record BothLockCalls(FencedLock lock, RLock ours, RLock theirs) implements Proxies.Handler {
    /**
     * The minimum lease for the next try if our lease has ended before Redisson's lock was granted. The caller's lease
     * can be shorter than the round trips.
     */
    private static final long SLOW_LEASE_MS = 1000;

    /**
     * Limits the first wait for Redisson's lock. Its holder may need a thread that waits for our lock, and the server
     * cannot see that cycle. Each further turn is longer by this time, so that some turn outlasts the queue of a fair
     * lock.
     */
    private static final long TURN_MS = 2000;

    /**
     * Up to 4.8, Redisson's tryLockAndGetToken throws this if the wait ends while it subscribes, whereas its tryLock
     * returns false. Redisson subscribes only after a refusal. The wait for our lock can leave it just a few
     * milliseconds.
     */
    private static final String SLOW_SUBSCRIPTION = "Unable to acquire subscription lock";

    @Override
    public @Nullable Object call(Method method, Object[] arguments) throws Throwable {
        return switch (method.getName()) {
            case "lock", "lockInterruptibly", "lockAndGetToken", "tryLock", "tryLockAndGetToken" ->
                enter(new Entry(method, arguments));
            case "unlock" -> {
                unlock();
                yield null;
            }
            case "unlockAsync" -> {
                LockCalls.requireThisThread(method, arguments);
                yield LockCalls.unlockAsync(this::unlock);
            }
            case "isHeldByCurrentThread", "isHeldByThread" -> {
                LockCalls.requireThisThread(method, arguments);
                yield holdCount() > 0;
            }
            case "getHoldCount" -> holdCount();
            case "getToken" -> Proxies.forward(theirs, method, arguments);
            case "isLocked" -> ours.isLocked() || theirs.isLocked();
            case "forceUnlock" -> {
                boolean hadTheirs = theirs.forceUnlock();
                yield ours.forceUnlock() || hadTheirs;
            }
            case "remainTimeToLive" -> Math.max(ours.remainTimeToLive(), theirs.remainTimeToLive());
            default -> Proxies.forward(ours, method, arguments);
        };
    }

    /**
     * Takes both locks in turns. A turn that does not get Redisson's lock gives ours back. Returns Redisson's result,
     * because the programs that take only its lock still write with its tokens.
     */
    private @Nullable Object enter(Entry entry) throws Throwable {
        long ourLeaseMs = entry.leaseMs;
        for (long turnMs = TURN_MS; ; turnMs += TURN_MS) {
            boolean hasOurs = entry.takeOurs(ours, ourLeaseMs);
            if (!hasOurs) return entry.refusal();
            boolean hasBoth = false;
            try {
                Object grant = entry.takeTheirs(theirs, turnMs, lock.getHoldCount() > 1);
                if (grant != null) {
                    // Our lease has run during the wait for Redisson's lock, so it starts anew.
                    hasBoth = lock.hold().extend(Duration.ofMillis(entry.leaseMs));
                    if (hasBoth) return grant;
                    leave(theirs);
                    if (ourLeaseMs > 0) ourLeaseMs = Math.max(ourLeaseMs, SLOW_LEASE_MS);
                }
            } finally {
                if (!hasBoth) leave(ours);
            }
            if (!entry.mayWait()) return entry.refusal();
            // Leave the outer entries too. They have lost Redisson's lock, and would keep our lock through all turns.
            while (ours.getHoldCount() > 0) leave(ours);
        }
    }

    /** Redisson would throw in an interrupted thread. */
    private void unlock() {
        requireOwnTask();
        boolean wasInterrupted = Thread.interrupted();
        try {
            theirs.unlock();
        } finally {
            if (wasInterrupted) Thread.currentThread().interrupt();
            ours.unlock();
        }
    }

    /** Redisson knows only the thread, so another task in that thread could free its lock. */
    private void requireOwnTask() {
        try {
            ((RFencedLock) ours).getToken();
        } catch (IllegalMonitorStateException _) {
            // The thread may still have Redisson's lock.
        }
    }

    /**
     * If one of the two locks is lost, this unlocks the other. A caller that learns of a loss does not unlock, so the
     * other lock would stay for ever.
     */
    private int holdCount() {
        int theirCount = theirs.getHoldCount();
        int ourCount = ours.getHoldCount();
        if (theirCount > 0 && ourCount > 0) return Math.min(theirCount, ourCount);
        for (int left = 0; left < theirCount; left++) leave(theirs);
        for (int left = 0; left < ourCount; left++) leave(ours);
        return 0;
    }

    private static void leave(RLock lock) {
        try {
            lock.unlock();
        } catch (IllegalMonitorStateException _) {
            // The lock is lost, so nothing is left to free.
        }
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof BothLockCalls both && lock.equals(both.lock);
    }

    @Override
    public int hashCode() {
        return lock.hashCode();
    }

    @Override
    public String toString() {
        return lock.toString();
    }

    /** One call of a method that locks. Both locks share its wait. */
    private static final class Entry {
        private final Method method;
        private final boolean isTry;
        private final long waitMs;
        private final long leaseMs;
        private final long startNs = System.nanoTime();

        Entry(Method method, Object[] arguments) {
            this.method = method;
            isTry = method.getName().startsWith("try");
            waitMs = isTry ? LockCalls.millis(arguments, 0) : Long.MAX_VALUE;
            leaseMs = LockCalls.millis(arguments, isTry ? 1 : 0);
        }

        boolean takeOurs(RLock ours, long ourLeaseMs) throws Throwable {
            // Redisson's methods take nothing, one time with a unit, or a wait and a lease with a unit.
            Object[] arguments = switch (method.getParameterCount()) {
                case 0 -> new Object[0];
                case 2 -> new Object[] {isTry ? restMs() : ourLeaseMs, MILLISECONDS};
                default -> new Object[] {restMs(), ourLeaseMs, MILLISECONDS};
            };
            boolean defersInterrupt = !isInterruptible() && Thread.interrupted();
            try {
                Object result = Proxies.forward(ours, method, arguments);
                if (!isTry) return true;
                boolean isToken = result instanceof Long;
                return isToken || Boolean.TRUE.equals(result);
            } finally {
                if (defersInterrupt) Thread.currentThread().interrupt();
            }
        }

        /** Returns the token or true, or null if the turn has ended without the lock. */
        @Nullable
        @SafeWait("`theirs` is a proxy that calls Redisson outside the pool.")
        Object takeTheirs(RLock theirs, long turnMs, boolean isNested) throws InterruptedException {
            long wait = Math.min(turnMs, restMs());
            long lease = leaseMs > 0 ? leaseMs : -1; // Redisson's word for no fixed lease
            // An interrupt can come during the wait for our lock. Redisson would then throw, and perhaps keep its lock.
            boolean defersInterrupt = !isInterruptible() && Thread.interrupted();
            try {
                // Redisson would take its lost lock anew. Only a call with a fixed lease may do that.
                if (isNested && leaseMs == 0 && theirs.getHoldCount() == 0) {
                    throw new RedisException("lock " + theirs.getName() + ": Redisson has lost it");
                }
                if (method.getName().endsWith("Token")) {
                    return ((RFencedLock) theirs).tryLockAndGetToken(wait, lease, MILLISECONDS);
                }
                return theirs.tryLock(wait, lease, MILLISECONDS) ? true : null;
            } catch (RedisTimeoutException e) {
                // If a whole turn was too short, Redisson's pool may be full, and the caller must hear of that.
                if (wait >= TURN_MS || !String.valueOf(e.getMessage()).startsWith(SLOW_SUBSCRIPTION)) throw e;
                // A full pool looks the same to a short wait.
                LoggerFactory.getLogger(Locks.class)
                        .warn(
                                "lock {}: the wait has ended while Redisson subscribed: {}",
                                theirs.getName(),
                                e.getMessage());
                return null;
            } catch (InterruptedException e) {
                if (isInterruptible()) throw e;
                defersInterrupt = true;
                return null;
            } finally {
                if (defersInterrupt) Thread.currentThread().interrupt();
            }
        }

        /** Returns what the method returns without the lock: false, or no token. */
        @Nullable
        Object refusal() {
            return method.getReturnType() == boolean.class ? false : null;
        }

        boolean mayWait() {
            return restMs() > 0;
        }

        /** InterruptedException is the only exception that these methods declare. */
        private boolean isInterruptible() {
            return method.getExceptionTypes().length > 0;
        }

        private long restMs() {
            return Math.max(0, waitMs - NANOSECONDS.toMillis(System.nanoTime() - startNs));
        }
    }
}
