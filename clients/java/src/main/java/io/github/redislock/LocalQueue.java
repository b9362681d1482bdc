package io.github.redislock;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Lets only the first waiters of a lock into the server's queue. The other waiters wait here, in order. Each waiter in
 * the server's queue repeats its request once a second, so thousands of them would be most of the server's work.
 */
final class LocalQueue {
    static final int WIDTH = 64;

    /** The waiters for one list of keys. Somebody waits outside only while WIDTH waiters are inside. */
    private static final class Crowd {
        final Set<Runnable> outside = new LinkedHashSet<>();
        /** How many waiters may ask the server. */
        int inside;
    }

    private final Map<List<String>, Crowd> crowds = new HashMap<>();

    /** Runs the waiter now, or when it is its turn. */
    void enter(List<String> keys, Runnable waiter) {
        Crowd crowd = crowds.computeIfAbsent(keys, unused -> new Crowd());
        if (crowd.inside == WIDTH) {
            crowd.outside.add(waiter);
        } else {
            crowd.inside++;
            waiter.run();
        }
    }

    /** Must be called once after each `enter`, with the same objects. */
    void leave(List<String> keys, Runnable waiter) {
        Crowd crowd = crowds.get(keys);
        if (crowd == null) return;
        boolean wasOutside = crowd.outside.remove(waiter);
        if (wasOutside) return;
        if (crowd.outside.isEmpty()) {
            crowd.inside--;
            if (crowd.inside == 0) crowds.remove(keys);
            return;
        }
        // The next waiter replaces this one, so the count stays.
        Runnable next = crowd.outside.iterator().next();
        crowd.outside.remove(next);
        next.run();
    }
}
