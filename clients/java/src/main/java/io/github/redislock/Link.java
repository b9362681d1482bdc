package io.github.redislock;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.cluster.SlotHash;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.DoubleSupplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Leads the commands of one Locks to the master that has their keys. */
final class Link {
    static final String CLOSED = "this Locks is closed";
    /** The first connection loads the classes of Lettuce and Netty, which takes seconds on a busy machine. */
    private static final int FIRST_CONNECTION_MS = 20_000;

    private static final String IN_CLUSTER =
            "ERR this server is part of a cluster: use Locks.connectCluster or a RedisClusterClient";
    private static final Pattern REDIRECTION = Pattern.compile("(MOVED|ASK) \\d+ (\\S*):(\\d+)");
    private static final int MAX_REDIRECTIONS = 5;
    private static final int REFRESH_MS = 1000;
    /** The same warning is not repeated for this long. */
    private static final int QUIET_MS = 10_000;

    /** Sends a command to one master. It is called again after a redirection. */
    interface Sender {
        void send(Master master, boolean asking, Consumer<Answer> then);
    }

    final Loop loop = new Loop();
    final Audience audience = new Audience();
    final Driver driver;
    private final Map<String, Master> masters = new HashMap<>();
    /** The slots of a cluster that were not where the user's client expects them. */
    private final Map<Integer, String> moved = new HashMap<>();

    private boolean hasReached;
    private boolean hasMap;
    private boolean isClosed;
    private String warning = "";
    private double warnedAt;
    private double nextRefresh;

    Link(Driver driver) {
        this.driver = driver;
    }

    /** Returns the slot of a key, or -1 outside a cluster. */
    int slotOf(String key) {
        return driver.isCluster() ? SlotHash.getSlot(key.getBytes(UTF_8)) : -1;
    }

    /** Whether no command can succeed any more. */
    boolean isClosed() {
        return isClosed || driver.isShutDown();
    }

    /** Whether a repeated request may succeed. If the server has never answered, the address is probably wrong. */
    boolean isTemporary(Answer answer) {
        return answer.isRefusal() ? answer.isPassingRefusal() : hasReached && !isClosed();
    }

    /** Opens the connections to one master, from any thread. */
    CompletableFuture<Answer> warmUp() {
        var answer = new CompletableFuture<Answer>();
        List<String> ping = List.of("PING");
        Sender sender = (master, asking, then) -> master.send(ping, false, Master.Lane.OTHER, first -> {
            if (first.failed() && !first.is("NOPERM")) then.accept(first);
            else {
                master.prepare();
                master.send(ping, false, Master.Lane.EXTENSION, then);
            }
        });
        loop.run(() -> call(slotOf(""), sender, answer::complete));
        return answer;
    }

    /** Sends a command from any thread. */
    CompletableFuture<Answer> ask(String key, List<?> words) {
        var answer = new CompletableFuture<Answer>();
        loop.run(() -> call(
                slotOf(key),
                (master, asking, then) -> master.send(words, asking, Master.Lane.OTHER, then),
                answer::complete));
        return answer;
    }

    /** Sends a command, and follows the redirections of a cluster. */
    void call(int slot, Sender sender, Consumer<Answer> then) {
        if (slot < 0 || hasMap || isClosed) {
            follow(slot, firstAddress(slot), 0, false, sender, then);
            return;
        }
        loop.outside.execute(() -> {
            try {
                driver.nodes(); // loads the map of the cluster
                loop.run(() -> {
                    hasMap = true;
                    call(slot, sender, then);
                });
            } catch (RuntimeException | LinkageError e) {
                loop.run(() -> then.accept(Answer.of(e)));
            }
        });
    }

    /** Reports a failed extension. An outage hits all holds, so repetitions are left out. */
    void warn(String label, Answer answer) {
        if (answer.text().equals(warning) && Loop.now() < warnedAt + QUIET_MS) return;
        warning = answer.text();
        warnedAt = Loop.now();
        Loop.LOG.warn("{}: LOCK.EXTEND failed, and is repeated: {}", label, warning);
    }

    /** Blocks until the connections have closed, so it must not run in the loop. */
    void close() {
        var done = new CompletableFuture<Boolean>();
        loop.run(() -> {
            isClosed = true;
            for (Master master : masters.values()) master.close(Answer.failure(CLOSED));
            done.complete(true);
        });
        Loop.await(done, Claim.RELEASE_MS);
        driver.close();
    }

    private void follow(int slot, String address, int hops, boolean asking, Sender sender, Consumer<Answer> then) {
        if (isClosed) {
            loop.run(() -> then.accept(Answer.failure(CLOSED)));
            return;
        }
        sender.send(masterAt(address), asking, answer -> {
            hasReached |= !answer.failed() || answer.isRefusal();
            Matcher redirection = answer.isRefusal() ? REDIRECTION.matcher(answer.text()) : null;
            String owner = answer.wasSent() || hops > 0 ? null : ownerOf(slot);
            if (owner != null && !owner.equals(address)) {
                follow(slot, owner, 1, false, sender, then); // The other server is dead, and the master may be sound.
            } else if (redirection == null || !redirection.matches() || hops == MAX_REDIRECTIONS) {
                if (slot >= 0 && hops > 0 && !asking && !answer.failed()) moved.put(slot, address);
                then.accept(answer);
            } else if (slot < 0) {
                then.accept(new Answer(null, new RedisCommandExecutionException(IN_CLUSTER)));
            } else {
                refreshMap();
                String host = redirection.group(2);
                String next = (host.isEmpty() ? address.substring(0, address.lastIndexOf(':')) : host) + ":"
                        + redirection.group(3);
                follow(slot, next, hops + 1, redirection.group(1).equals("ASK"), sender, then);
            }
        });
    }

    /** If the master of the slot has failed, another server knows who has taken over, and redirects the command. */
    private String firstAddress(int slot) {
        if (slot < 0 || isClosed) return "";
        String owner = ownerOf(slot);
        if (owner != null && isSound(owner)) return owner;
        refreshMap();
        List<String> nodes = Stream.concat(driver.nodes().stream(), masters.keySet().stream())
                .distinct()
                .toList();
        List<String> sound = nodes.stream().filter(this::isSound).toList();
        List<String> choice = sound.isEmpty() ? nodes : sound;
        return choice.isEmpty() ? "" : choice.get(ThreadLocalRandom.current().nextInt(choice.size()));
    }

    private @Nullable String ownerOf(int slot) {
        if (slot < 0 || isClosed) return null;
        return moved.containsKey(slot) ? moved.get(slot) : driver.ownerOf(slot);
    }

    /** The user's client may never load the map again, and all nodes that it knows can leave the cluster. */
    private void refreshMap() {
        if (Loop.now() < nextRefresh) return;
        nextRefresh = Loop.NEVER;
        var refresh = CompletableFuture.supplyAsync(driver::refreshMap, loop.outside);
        driver.track(refresh);
        refresh.thenAccept(isFresh -> loop.run(() -> {
            if (isFresh) moved.clear();
            nextRefresh = Loop.now() + REFRESH_MS;
        }));
    }

    private boolean isSound(String address) {
        Master master = masters.get(address);
        return master == null || !master.isSuspect;
    }

    private Master masterAt(String address) {
        DoubleSupplier patienceMs = () -> hasReached ? Line.SILENCE_MS : FIRST_CONNECTION_MS;
        return masters.computeIfAbsent(address, key -> new Master(address, loop, driver, audience, patienceMs));
    }
}
