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

    private record Name(List<String> keys, int width) {
        /** One round trip must be able to fill a large limit. */
        Name(Request request) {
            this(request.keys, Math.max(WIDTH, request.options.limit));
        }
    }

    /** The waiters for one list of keys. Somebody waits outside only while the whole width is in use. */
    private static final class Crowd {
        final Set<Runnable> outside = new LinkedHashSet<>();
        /** How many waiters may ask the server. */
        int inside;
    }

    private final Map<Name, Crowd> crowds = new HashMap<>();

    /** Runs the waiter now, or when it is its turn. */
    void enter(Request request, Runnable waiter) {
        Name name = new Name(request);
        Crowd crowd = crowds.computeIfAbsent(name, unused -> new Crowd());
        if (crowd.inside == name.width) {
            crowd.outside.add(waiter);
        } else {
            crowd.inside++;
            waiter.run();
        }
    }

    /** Must be called once after each `enter`, with the same objects. */
    void leave(Request request, Runnable waiter) {
        Name name = new Name(request);
        Crowd crowd = crowds.get(name);
        if (crowd == null) return;
        boolean wasOutside = crowd.outside.remove(waiter);
        if (wasOutside) return;
        if (crowd.outside.isEmpty()) {
            crowd.inside--;
            if (crowd.inside == 0) crowds.remove(name);
            return;
        }
        // The next waiter replaces this one, so the count stays.
        Runnable next = crowd.outside.iterator().next();
        crowd.outside.remove(next);
        next.run();
    }
}
