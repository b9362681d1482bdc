package io.github.redislock;

/**
 * Decides how long each lease of a hold is. Without a time limit, each lease is one ttl. With one, no lease lasts
 * beyond its end, and a fixed lease asks for all of its time at once.
 *
 * <p>It changes only in the loop. The volatile fields are also read by the holder's thread.
 */
final class LeasePlan {
    private static final double NOT_REACHED = 0;

    private final Request request;
    private long ttl;
    /** The time at which the lock counts as lost, or NEVER. It never moves to an earlier time. */
    private volatile double end;
    /**
     * The value of `end` that the lease on the server reaches, or NOT_REACHED. A flag would not do, because `end` can
     * move while an extension is under way.
     */
    private volatile double reachedEnd;
    /** The server stores the lock until this time, whatever the ttl is. */
    private double storedUntil;

    LeasePlan(Request request, double asked) {
        TimeLimit limit = request.options.timeLimit;
        this.request = request;
        this.ttl = request.options.ttlMs;
        this.end = asked + limit.ms();
        this.storedUntil = limit.isStored() ? end : 0;
        this.reachedEnd = limit.ms() <= request.firstLeaseMs() ? end : NOT_REACHED;
    }

    /** The lease that an extension asks for, and the end that it reaches, or NOT_REACHED. */
    record Step(long ms, double reachedEnd) {}

    boolean hasEnd() {
        return end != Loop.NEVER;
    }

    /** Whether the lease on the server needs no further extension. */
    boolean reachesEnd() {
        return reachedEnd == end;
    }

    boolean isStoredAt(double time) {
        return time < storedUntil;
    }

    /** Returns the shortest pause after an extension that has failed. */
    double retryMs() {
        return Math.min(Request.POLL_MS, ttl / 20.0);
    }

    /** Returns how long before the deadline an extension is overdue. */
    double reserveMs() {
        return Math.min(ttl, end - Loop.now()) / 2;
    }

    Step stepAt(double asked) {
        double wanted = Math.max(ttl, Math.ceil(storedUntil - asked));
        double longest = Math.min(wanted, request.longestLeaseMs);
        double rest = Math.ceil(end - asked);
        long ms = (long) Math.max(1, Math.min(longest, rest));
        return new Step(ms, rest <= longest ? end : NOT_REACHED);
    }

    void onExtended(Step step) {
        reachedEnd = step.reachedEnd;
    }

    /** Moves the end, but never to an earlier time. Returns whether the server must store a later time. */
    boolean moveEnd(double to, boolean isStored) {
        end = Math.max(end, to);
        if (!isStored || to <= storedUntil) return false;
        storedUntil = to;
        return true;
    }

    void limitTtl(long ms) {
        ttl = Math.min(ttl, ms);
    }
}
