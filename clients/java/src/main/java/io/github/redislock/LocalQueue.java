package io.github.redislock;

import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Lets only the first waiters of a lock into the server's queue. The other waiters wait here, in order. Each waiter in
 * the server's queue repeats its request once a second, so thousands of them would be most of the server's work.
 */
final class LocalQueue {
    static final int MAX_POSITIONS = 64;

    private record Name(List<String> keys, int width) {
        /** One round trip must be able to fill a large limit. */
        Name(Request request) {
            this(request.keys, Math.max(MAX_POSITIONS, request.options.limit));
        }
    }

    /** The waiters for one list of keys. Somebody waits outside only while the whole width is in use. */
    private static final class Crowd {
        final Set<Runnable> outside = new LinkedHashSet<>();
        /** How many waiters may ask the server. */
        int inside;
        /** They ask beside the others, because short waits would run out soon after the local queue. */
        final Set<Runnable> newcomers = new HashSet<>();
        /** Whether the latest waiter to leave the inside has given up. */
        boolean hasGivenUp;

        /** Gives the room of a waiter that has left to the next one. */
        void replaceOne() {
            if (outside.isEmpty()) {
                inside--;
                return;
            }
            Runnable next = outside.iterator().next();
            outside.remove(next);
            next.run();
        }
    }

    private final Map<Name, Crowd> crowds = new HashMap<>();

    /** Runs the waiter now, or when it is its turn. */
    void enter(Request request, Runnable waiter) {
        Name name = new Name(request);
        Crowd crowd = crowds.computeIfAbsent(name, _ -> new Crowd());
        if (crowd.inside < name.width) {
            crowd.inside++;
            waiter.run();
        } else if (crowd.hasGivenUp && crowd.newcomers.size() < name.width) {
            crowd.newcomers.add(waiter);
            waiter.run();
        } else {
            crowd.outside.add(waiter);
        }
    }

    /** Must be called once after each `enter`, with the same objects. */
    void leave(Request request, Runnable waiter, boolean isGranted) {
        Name name = new Name(request);
        Crowd crowd = crowds.get(name);
        if (crowd == null) return;
        boolean wasInside = !crowd.outside.remove(waiter) && !crowd.newcomers.remove(waiter);
        if (wasInside) {
            crowd.hasGivenUp = !isGranted;
            crowd.replaceOne();
        }
        if (crowd.inside == 0 && crowd.newcomers.isEmpty()) crowds.remove(name);
    }
}
