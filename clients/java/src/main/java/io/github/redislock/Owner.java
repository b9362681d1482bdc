package io.github.redislock;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.security.SecureRandom;
import java.util.Collections;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/** A unit of work: a lock and the locks that are nested in it. Its keys change only in the loop. */
final class Owner {
    private static final String PROCESS =
            cut(host()) + ":" + ProcessHandle.current().pid() + ":";
    /** Starts at random, because two containers can have the same host name and process ID. */
    private static final AtomicLong NEXT_NUMBER = new AtomicLong(new SecureRandom().nextLong());

    /**
     * Lost keys stay in the set, and a thread can hold any number of locks. Each notification makes all of the owner's
     * locks ask the server.
     */
    private static final int MAX_KEYS = 128;

    /** The owner of the locks around a request, and a test that tells these locks from the owner's others. */
    record Enclosing(Owner owner, Predicate<Lease> isAround) {
        /** The server assumes that an owner releases nothing while it waits. Siblings would get false deadlocks. */
        boolean hasNoSibling(Listeners listeners) {
            return listeners.of(owner.name).stream()
                    .allMatch(other -> other instanceof Lease lease && isAround.test(lease));
        }
    }

    final String name;
    /** The keys for which the server may still know this owner. A second request would share or inherit that state. */
    final Set<String> keys = new HashSet<>();

    /** Whether a write is unconfirmed or halted, and no guard or commit has worked since. */
    volatile boolean isUnsettled;
    /** The writes that were sent, and have no outcome yet. */
    final AtomicInteger writes = new AtomicInteger();

    private Owner(String name) {
        this.name = name;
    }

    /** Reserves the keys with the enclosing owner if possible, and otherwise with a new one. */
    static Owner reserve(List<String> keys, String name, @Nullable Owner enclosing) {
        Owner owner = enclosing != null && enclosing.canTake(keys) ? enclosing : new Owner(uniqueName(name));
        owner.keys.addAll(keys);
        return owner;
    }

    private boolean canTake(List<String> further) {
        return keys.size() < MAX_KEYS && Collections.disjoint(keys, further);
    }

    static String uniqueName(String name) {
        return PROCESS + cut(name) + ":" + HexFormat.of().toHexDigits(NEXT_NUMBER.incrementAndGet());
    }

    /** Notifications return the name as text, so it must survive UTF-8. */
    private static String cut(String text) {
        var start = new StringBuilder();
        text.codePoints().limit(80).forEach(point -> {
            boolean isLoneSurrogate = Character.getType(point) == Character.SURROGATE;
            start.appendCodePoint(isLoneSurrogate ? '?' : point);
        });
        return start.toString();
    }

    private static String host() {
        String name = System.getenv("HOSTNAME"); // saves a request to the name server
        try {
            return name != null ? name : InetAddress.getLocalHost().getHostName();
        } catch (UnknownHostException _) {
            return "unknown";
        }
    }
}
