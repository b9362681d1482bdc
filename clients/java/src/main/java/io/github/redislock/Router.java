package io.github.redislock;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.cluster.SlotHash;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Leads the commands of one Locks to the master that has their keys. It lives in the loop. */
final class Router {
    static final String CLOSED = "this Locks is closed";
    /** Takes the place of a slot outside a cluster, and for a channel that belongs to no slot. */
    static final int NO_SLOT = -1;

    private static final String IN_CLUSTER =
            "ERR this server is part of a cluster: use Locks.connectCluster or a RedisClusterClient";
    private static final Pattern REDIRECTION = Pattern.compile("(?<kind>MOVED|ASK) \\d+ (?<host>\\S*):(?<port>\\d+)");
    private static final int MAX_REDIRECTIONS = 5;

    /** Sends a command to one master. It is called again after a redirection, with `asking` if that was ASK. */
    interface Sender {
        void send(Master master, boolean asking, Consumer<Reply> then);
    }

    final Loop loop = new Loop();
    final Listeners listeners = new Listeners();
    final Warnings warnings = new Warnings(loop);
    final Driver driver;
    private final Topology topology;
    private final Map<String, Master> masters = new HashMap<>();
    /** The masters that were left, but may still have connections that `close` must end. */
    private final List<Master> formerMasters = new ArrayList<>();

    private final Blockers.Quota quota = new Blockers.Quota();

    /** Whether the address has proved to be right. A failed connection is then an outage, and worth a wait. */
    private boolean hasReached;

    private boolean hasReplied;
    private boolean isClosing;
    private boolean isClosed;

    Router(Driver driver) {
        this.driver = driver;
        this.topology = driver.topologyOf(this);
    }

    /** Returns the slot of a key, or NO_SLOT outside a cluster. */
    int slotOf(String key) {
        return driver.isCluster() ? SlotHash.getSlot(key.getBytes(UTF_8)) : NO_SLOT;
    }

    /** Whether no command can succeed any more. */
    boolean isClosed() {
        return isClosed || driver.isShutDown();
    }

    /** Whether a repeated request may succeed. Before the first reply, only a timeout says nothing of the address. */
    boolean isTemporary(Reply reply) {
        if (reply.isRefusal()) return reply.isTemporaryRefusal();
        boolean addressMayBeRight = hasReached || reply.isTimeout();
        return addressMayBeRight && !isClosed();
    }

    /** Whether the package cannot see a change of master. */
    boolean hasOneAddress() {
        return topology.hasOneAddress();
    }

    /** Whether any master has replied to a command. */
    boolean hasReplied() {
        return hasReplied;
    }

    /** Whether nothing suggests that another server has replaced this master. */
    boolean isSound(String address) {
        Master master = masters.get(address);
        return master == null || !master.isSuspect;
    }

    void onReached() {
        hasReached = true;
    }

    /** Opens the connections to one master, from any thread. */
    CompletableFuture<Reply> warmUp() {
        var reply = new CompletableFuture<Reply>();
        Sender sender = (master, _, then) -> master.send(Master.PING, Master.Lane.REQUEST, first -> {
            // A user who may not send PING has still got a working connection.
            if (first.failed() && !first.is("NOPERM")) then.accept(first);
            else master.warmUp(then);
        });
        Consumer<Reply> finish = last -> topology.afterCheck(check -> reply.complete(check.failed() ? check : last));
        loop.run(() -> call(slotOf(""), Master.Lane.REQUEST, sender, finish));
        return reply;
    }

    /** Sends a command once, from any thread. */
    CompletableFuture<Reply> ask(String key, List<?> words) {
        var reply = new CompletableFuture<Reply>();
        loop.run(() -> send(slotOf(key), words, Master.Lane.COMMAND, reply::complete));
        return reply;
    }

    void send(int slot, List<?> words, Master.Lane lane, Consumer<Reply> then) {
        call(slot, lane, (master, asking, next) -> master.send(Connection.command(words, asking), lane, next), then);
    }

    /** Finds the master, sends a command, and follows the redirections of a cluster. */
    void call(int slot, Master.Lane lane, Sender sender, Consumer<Reply> then) {
        if (isClosed) {
            loop.run(() -> then.accept(Reply.failure(CLOSED).unsent()));
            return;
        }
        topology.prepare(lane, found -> {
            if (found.failed()) then.accept(found.unsent());
            else follow(slot, lane, topology.addressOf(slot, lane), 0, false, sender, then);
        });
    }

    /** Returns a pool that belongs to no master. It keeps its connection through a rest, for the next request. */
    Pool poolOf(Connection.Opener opener) {
        return new Pool(pool -> new Connection(loop, driver, opener, 0, pool), new Pool.Events() {
            @Override
            public boolean keepsIdleConnection() {
                return listeners.isAtRest();
            }
        });
    }

    /** The sentinels name another master. A grant that is still on its way from the former master must not be used. */
    void leaveMasters() {
        hasReached |= !masters.isEmpty();
        for (Master master : masters.values()) master.leave(Reply.failure("the sentinels name another master"));
        formerMasters.addAll(masters.values());
        formerMasters.removeIf(master -> !master.hasConnections());
        masters.clear();
        if (isClosing) stopAwaitingRefusals();
        for (Listeners.Listener listener : listeners.all()) {
            if (listener.request().hasMaster()) listener.wake();
        }
    }

    /** No write is repeated from now on, so no release needs to wait for a former master's refusal. */
    void stopAwaitingRefusals() {
        isClosing = true;
        for (Master master : formerMasters) master.close(Reply.failure(CLOSED));
    }

    /** Blocks until the connections have closed, so it must not run in the loop. */
    void close() {
        var done = new CompletableFuture<Boolean>();
        loop.run(() -> {
            isClosed = true;
            topology.close();
            for (Master master : masters.values()) master.close(Reply.failure(CLOSED));
            for (Master master : formerMasters) master.close(Reply.failure(CLOSED));
            done.complete(true);
        });
        Loop.await(done, Request.MAX_RELEASE_WAIT_MS);
        driver.close();
        loop.flushLog();
    }

    /** Sends the command to this address. It has been at `hops` other addresses before. */
    private void follow(
            int slot, Master.Lane lane, String address, int hops, boolean asking, Sender sender, Consumer<Reply> then) {
        if (isClosed) {
            loop.run(() -> then.accept(Reply.failure(CLOSED).unsent()));
            return;
        }
        sender.send(masterAt(address), asking, reply -> {
            hasReplied |= reply.isFromServer();
            hasReached |= hasReplied;
            if (reply.failed() && !isSound(address) && !isClosed()) topology.onTrouble();

            // A command that was never sent cannot run twice, so it may try one other server.
            boolean mayTryOther = !reply.wasSent() && hops == 0 && !isClosed;
            String other = mayTryOther ? topology.alternativeTo(address, slot, lane) : address;
            if (!other.equals(address)) {
                follow(slot, lane, other, 1, false, sender, then);
                return;
            }

            Matcher redirection = redirectionIn(reply);
            if (redirection == null || hops == MAX_REDIRECTIONS) {
                boolean wasMoved = hops > 0 && !asking; // ASK holds for only one command.
                if (!reply.failed()) topology.onReply(slot, address, wasMoved);
                then.accept(reply);
            } else if (slot == NO_SLOT) {
                then.accept(new Reply(null, new RedisCommandExecutionException(IN_CLUSTER)));
            } else {
                topology.onRedirection();
                boolean isAsk = redirection.group("kind").equals("ASK");
                follow(slot, lane, targetOf(redirection, address), hops + 1, isAsk, sender, then);
            }
        });
    }

    private static @Nullable Matcher redirectionIn(Reply reply) {
        if (!reply.isRefusal()) return null;
        Matcher redirection = REDIRECTION.matcher(reply.text());
        return redirection.matches() ? redirection : null;
    }

    /** A redirection without a host means the host of the node that has sent it. */
    private static String targetOf(Matcher redirection, String source) {
        String host = redirection.group("host");
        if (host.isEmpty()) host = source.substring(0, source.lastIndexOf(':'));
        return host + ":" + redirection.group("port");
    }

    private Master masterAt(String address) {
        return masters.computeIfAbsent(address, _ -> new Master(address, loop, driver, listeners, quota));
    }
}
