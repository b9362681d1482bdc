package io.github.redislock;

import io.github.redislock.internal.SafeWait;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.models.partitions.ClusterPartitionParser;
import io.lettuce.core.cluster.models.partitions.Partitions;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * The map of a cluster. It comes from the user's client, if there is one. Otherwise the nodes are asked in turn, because
 * a client of Lettuce waits for all nodes, even for a frozen node.
 */
final class ClusterTopology implements Topology {
    private static final int RELOAD_MS = 1000;

    private final Router router;
    private final @Nullable RedisClusterClient client;
    private final List<String> seeds;
    /** The slots that were not where the map has them. */
    private final Map<Integer, String> moved = new HashMap<>();

    /** The connections that ask a node for the map. */
    private final Map<String, Pool> pools = new HashMap<>();

    /** The commands that await the first map. Later commands use the old map while a new one loads. */
    private final List<Consumer<Reply>> waiting = new ArrayList<>();

    private @Nullable Partitions map;
    /** The node that has replied last. */
    private @Nullable String responsive;

    private boolean isLoading;
    private double nextLoad;

    ClusterTopology(Router router, @Nullable RedisClusterClient client, List<String> seeds) {
        this.router = router;
        this.client = client;
        this.seeds = seeds;
    }

    static String addressOf(RedisURI node) {
        return node.getHost() + ":" + node.getPort();
    }

    @Override
    public void prepare(Master.Lane lane, Consumer<Reply> then) {
        if (map != null) {
            then.accept(Reply.OK);
            return;
        }
        waiting.add(then);
        load();
    }

    /** If the master of the slot has failed, another node knows who has taken over, and redirects the command. */
    @Override
    public String addressOf(int slot, Master.Lane lane) {
        String owner = ownerOf(slot);
        if (owner != null && router.isSound(owner)) return owner;
        reload();
        if (owner != null && lane == Master.Lane.EARLY_EXTENSION) return owner;
        List<String> nodes = nodes();
        List<String> sound = nodes.stream().filter(router::isSound).toList();
        if (!sound.isEmpty()) return sound.getFirst();
        if (nodes.isEmpty()) return "";
        // All nodes have failed. A random choice does not stick to one that stays dead.
        int any = (int) (Math.random() * nodes.size());
        return nodes.get(any);
    }

    @Override
    public String alternativeTo(String address, int slot, Master.Lane lane) {
        String owner = ownerOf(slot);
        return owner == null || owner.equals(address) ? addressOf(slot, lane) : owner;
    }

    @Override
    public void onReply(int slot, String address, boolean wasMoved) {
        responsive = address;
        if (wasMoved) moved.put(slot, address);
    }

    @Override
    public void onRedirection() {
        reload();
    }

    @Override
    public void close() {
        for (Pool pool : pools.values()) pool.close(Reply.failure(Router.CLOSED));
        resume(Reply.failure(Router.CLOSED));
    }

    private @Nullable String ownerOf(int slot) {
        if (moved.containsKey(slot)) return moved.get(slot);
        RedisClusterNode node = map == null ? null : map.getPartitionBySlot(slot);
        return node == null ? null : addressOf(node.getUri());
    }

    /** Returns all known nodes, with the most promising one first. */
    private List<String> nodes() {
        Stream<String> mapped = Stream.ofNullable(map)
                .flatMap(Partitions::stream)
                .filter(node -> !node.is(RedisClusterNode.NodeFlag.FAIL))
                .map(node -> addressOf(node.getUri()));
        return Stream.of(Stream.ofNullable(responsive), mapped, moved.values().stream(), seeds.stream())
                .flatMap(addresses -> addresses)
                .distinct()
                .toList();
    }

    /** The user's client may never load the map again, and all nodes of a map can leave the cluster. */
    private void reload() {
        if (Loop.now() >= nextLoad) load();
    }

    private void load() {
        if (isLoading) return;
        isLoading = true;
        if (client != null) {
            loadWith(client);
            return;
        }
        var lookup = new Lookup(router.loop, nodes(), this::askForMap, (node, reply) -> {
            if (!reply.failed()) responsive = node;
            onLoaded(reply);
        });
        lookup.askNext();
    }

    /** The client's methods block, so they run outside the loop. */
    @SafeWait("Loop.outside is no ForkJoinPool.")
    private void loadWith(RedisClusterClient client) {
        boolean isFirst = map == null;
        var load = CompletableFuture.supplyAsync(
                () -> {
                    if (!isFirst) client.refreshPartitions();
                    return client.getPartitions();
                },
                router.loop.outside);
        router.driver.track(load);
        load.whenComplete((loaded, error) -> {
            Reply reply = error == null
                    ? new Reply(loaded, null)
                    : Reply.of(Objects.requireNonNullElse(error.getCause(), error));
            router.loop.run(() -> onLoaded(reply));
        });
    }

    private void askForMap(String address, Consumer<Reply> then) {
        if (router.isClosed()) {
            router.loop.run(() -> then.accept(Reply.failure(Router.CLOSED)));
            return;
        }
        Pool pool = pools.computeIfAbsent(address, _ -> router.poolOf(() -> router.driver.connect(address, false)));
        pool.first().send(Connection.command(List.of("CLUSTER", "NODES")), reply -> {
            if (!reply.failed()) pool.inUse().forEach(Connection::drain);
            then.accept(reply.value() instanceof String text ? parse(text, address) : reply);
        });
    }

    private Reply parse(String text, String source) {
        Partitions parsed;
        try {
            parsed = ClusterPartitionParser.parse(text);
        } catch (RuntimeException e) {
            return Reply.of(e);
        }
        // A node that has met no other one does not know its own address.
        for (RedisClusterNode node : parsed) {
            if (node.getUri() == null && node.is(RedisClusterNode.NodeFlag.MYSELF)) {
                node.setUri(Driver.at(source, RedisURI.builder()));
            }
        }
        parsed.reload(parsed.stream().filter(node -> node.getUri() != null).toList());
        // A node that has left the cluster must not replace a good map with its empty one.
        boolean hasNoSlots = parsed.stream().allMatch(node -> node.getSlots().isEmpty());
        if (map != null && hasNoSlots) return Reply.failure(source + " knows no slots");
        return new Reply(parsed, null);
    }

    private void onLoaded(Reply reply) {
        isLoading = false;
        if (map != null) nextLoad = Loop.now() + RELOAD_MS;
        if (reply.value() instanceof Partitions loaded) {
            map = loaded;
            moved.clear();
            router.onReached();
        }
        resume(reply);
    }

    /** Works on a copy, because a caller may begin to wait again. */
    private void resume(Reply reply) {
        List<Consumer<Reply>> all = List.copyOf(waiting);
        waiting.clear();
        for (Consumer<Reply> then : all) then.accept(reply);
    }
}
