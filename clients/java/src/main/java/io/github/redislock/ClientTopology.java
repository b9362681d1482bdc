package io.github.redislock;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * Lets a client of Lettuce find the master for each connection. A user's client does not tell whether it has sentinels,
 * or the name of its master. So this class tries to ask the sentinels, and leaves the current master when any master
 * that they watch changes.
 */
final class ClientTopology implements Topology {
    /** A proxy may close the connection in place of refusing SENTINEL. */
    private static final int MAX_FIRST_TRIES = 3;

    private static final String WARNING = "Locks.of(client) can follow a sentinel that is cut off: use "
            + "Locks.of(client, uri), or give SpringLocks a factory that is no subclass";

    private final Router router;
    private final Loop.Timer timer;
    /** The commands that await the sentinels after a rest, in which the master may have changed. */
    private final List<Consumer<Reply>> waiting = new ArrayList<>();
    /** Limits the wait of those commands. */
    private final Loop.Timer patience;
    /** The latest address of each master that the sentinels watch, by its name. */
    private final Map<String, String> addresses = new HashMap<>();
    /** Is null if the client has proved to have no sentinels, and after `close`. */
    private @Nullable Sentinel sentinel;

    private boolean hasStarted;
    private boolean hasWarned;
    private boolean isResting;
    private int failures;

    ClientTopology(Router router, Connection.@Nullable Opener sentinel) {
        this.router = router;
        this.sentinel = sentinel == null ? null : new Sentinel(router, sentinel);
        this.timer = router.loop.new Timer(this::onTimer);
        this.patience = router.loop.new Timer(this::resume);
    }

    @Override
    public void prepare(Master.Lane lane, Consumer<Reply> then) {
        boolean mustWait = isResting ? !addresses.isEmpty() : !waiting.isEmpty();
        if (mustWait) waiting.add(then);
        else then.accept(Reply.OK);
        if (!isResting) return;
        isResting = false;
        patience.set(Loop.now() + SentinelTopology.MAX_SENTINEL_WAIT_MS);
        look();
    }

    @Override
    public String addressOf(int slot, Master.Lane lane) {
        return "";
    }

    @Override
    public boolean hasOneAddress() {
        return addresses.isEmpty();
    }

    /** Asks the sentinels only after a first reply, because Lettuce would log a dead server as a dead sentinel. */
    @Override
    public void onReply(int slot, String address, boolean wasMoved) {
        if (hasStarted) return;
        hasStarted = true;
        look();
    }

    @Override
    public void close() {
        timer.set(Loop.NEVER);
        if (sentinel != null) sentinel.close();
        sentinel = null;
    }

    private void onTimer() {
        isResting = router.listeners.isAtRest() && waiting.isEmpty();
        if (!isResting) look();
    }

    private void resume() {
        for (Consumer<Reply> then : waiting) router.loop.run(() -> then.accept(Reply.OK));
        waiting.clear();
    }

    private void look() {
        Sentinel asked = sentinel;
        if (asked == null || router.isClosed()) return;
        asked.send(List.of("SENTINEL", "MASTERS"), reply -> {
            timer.set(Loop.now() + SentinelTopology.LOOKUP_PAUSE_MS);
            if (reply.value() instanceof List<?> masters) {
                if (!hasWarned) router.loop.warn(WARNING);
                hasWarned = true;
                // The addresses in this reply change only at the end of a failover.
                for (Object master : masters) {
                    String name = String.valueOf(Reply.fieldsOf(master).get("name"));
                    check(asked, name, master.equals(masters.getLast()));
                }
            } else {
                resume();
                onFailure(reply);
            }
        });
    }

    /** Stops asking if the client seems to have no sentinels. */
    private void onFailure(Reply reply) {
        boolean hasSeenSentinels = !addresses.isEmpty();
        if (hasSeenSentinels || reply.isTimeout()) return;
        if (!reply.isRefusal()) {
            failures++;
            if (failures != MAX_FIRST_TRIES) return;
        }
        if (reply.is("NOPERM")) router.loop.warn("redis-lock cannot watch the sentinels: {}", reply.text());
        close();
    }

    private void check(Sentinel asked, String name, boolean isLast) {
        asked.askForMaster(name, reply -> {
            if (reply.value() instanceof String address) {
                String former = addresses.put(name, address);
                if (former != null && !former.equals(address)) router.leaveMasters();
            }
            if (isLast) resume();
        });
    }
}
