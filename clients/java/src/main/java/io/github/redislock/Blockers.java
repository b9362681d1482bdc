package io.github.redislock;

import java.util.ArrayList;
import java.util.List;
import java.util.function.BiConsumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * The connections to one master for requests with BLOCK. A blocker has one request at a time. Blockers only save time,
 * so nobody waits for one, and their failures say nothing about the master.
 */
final class Blockers implements Pool.Events {
    static final int MAX_BLOCKERS = 8;

    /** A reply may arrive this long after the end of a block. */
    private static final int BLOCK_GRACE_MS = 1000;
    /** The pause after a connection that did not open, as at maxclients. */
    private static final int BLOCKER_PAUSE_MS = 5000;

    /** Limits the connections of one Locks, over all its masters. */
    static final class Quota {
        private final List<Connection> connections = new ArrayList<>();

        private boolean hasRoom() {
            connections.removeIf(Connection::isClosed);
            return connections.size() < MAX_BLOCKERS;
        }
    }

    /** Whether a waiter can have a connection. */
    enum Availability {
        READY,
        OPENING,
        NONE
    }

    private final Loop loop;
    private final Quota quota;
    private final Pool pool;
    private final Runnable onReady;
    /** The only blocker that can be opening. If it has closed, it decides when the next one may open. */
    private @Nullable Connection newest;

    Blockers(Loop loop, Quota quota, Function<Pool, Connection> open, Runnable onReady) {
        this.loop = loop;
        this.quota = quota;
        this.pool = new Pool(open, this);
        this.onReady = onReady;
    }

    /** Begins to open a connection if none is free. Only one opens at a time. */
    Availability find() {
        if (pool.anyFree() != null) return Availability.READY;
        boolean isOpening = newest != null && !newest.hasOpened() && !newest.isClosed();
        if (isOpening) return Availability.OPENING;
        if (Loop.now() < nextOpening() || !quota.hasRoom()) return Availability.NONE;
        newest = pool.add();
        quota.connections.add(newest);
        return Availability.OPENING;
    }

    /** Returns false if no connection is free. Otherwise a reply follows, at the latest a second after the block. */
    boolean send(Connection.Operation request, long blockMs, BiConsumer<Connection, Reply> then) {
        Connection connection = pool.anyFree();
        if (connection == null) return false;
        var silence = loop.new ReplyTimer(connection::setAside);
        silence.set(Loop.now() + blockMs + BLOCK_GRACE_MS);
        connection.send(request, reply -> {
            silence.set(Loop.NEVER);
            then.accept(connection, reply);
        });
        return true;
    }

    void dropAside(Connection replying) {
        pool.dropAside(replying);
    }

    @Override
    public void onOpen(Connection connection) {
        loop.run(onReady);
    }

    private double nextOpening() {
        if (newest == null || !newest.isClosed()) return 0;
        int pauseMs = newest.hasOpened() ? Master.BACK_OFF_MS : BLOCKER_PAUSE_MS;
        return newest.since + pauseMs;
    }
}
