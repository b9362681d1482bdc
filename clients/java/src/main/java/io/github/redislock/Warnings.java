package io.github.redislock;

import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;

/** Logs an error once, however often it repeats. It lives in the loop. */
final class Warnings {
    /** An error that has stayed away for this long counts as new. */
    private static final int WARNING_PAUSE_MS = 10_000;

    private final Loop loop;
    /** The latest time of each error, with the oldest first. */
    private final Map<String, Double> seenAt = new LinkedHashMap<>();

    Warnings(Loop loop) {
        this.loop = loop;
    }

    void once(String error, String text) {
        forgetOldErrors();
        // `put` alone would not move the error to the end of the map.
        boolean isNew = seenAt.remove(error) == null;
        if (isNew) loop.warn("{}", text);
        seenAt.put(error, Loop.now());
    }

    private void forgetOldErrors() {
        Iterator<Double> times = seenAt.values().iterator();
        while (times.hasNext()) {
            double time = times.next();
            if (time + WARNING_PAUSE_MS >= Loop.now()) return;
            times.remove();
        }
    }
}
