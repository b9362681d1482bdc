package io.github.redislock;

import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisChannelHandler;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/** Opens connections as the user's client does, and reads its map of the cluster. */
final class Driver {
    private static final int SHUTDOWN_MS = 2000;

    /** Blocks until a connection is open. Outside a cluster, the address is empty. */
    private interface Connector {
        StatefulRedisConnection<String, String> connect(String address, boolean subscribes);
    }

    private final Connector connector;
    private final @Nullable RedisClusterClient cluster;
    private final List<AbstractRedisClient> owned;
    /** The connections that are opening or closing. */
    private final Set<CompletableFuture<?>> changes = ConcurrentHashMap.newKeySet();

    private volatile boolean isShutDown;

    private Driver(@Nullable RedisClusterClient cluster, List<AbstractRedisClient> owned, Connector connector) {
        this.cluster = cluster;
        this.owned = owned;
        this.connector = connector;
    }

    static Driver of(RedisClient client) {
        return new Driver(
                null, List.of(), (address, subscribes) -> subscribes ? client.connectPubSub() : client.connect());
    }

    static Driver of(String uri) {
        RedisClient client = RedisClient.create(RedisURI.create(uri));
        // Lettuce waits for a minute for a frozen sentinel. So after a try without success, another one comes first.
        var firstSentinel = new AtomicInteger();
        return new Driver(null, List.of(client), (address, subscribes) -> {
            RedisURI server = RedisURI.create(uri);
            int first = firstSentinel.getAndIncrement();
            Collections.rotate(server.getSentinels(), -first);
            var connection = open(client, server, subscribes);
            firstSentinel.set(first);
            return connection;
        });
    }

    /** The connections of a cluster client send commands again on other nodes, so a plain client opens ours. */
    static Driver of(RedisClusterClient cluster, RedisURI anyNode, boolean ownsCluster) {
        RedisURI settings = RedisURI.builder(anyNode).build();
        RedisClient client = RedisClient.create(cluster.getResources());
        client.setOptions(cluster.getOptions());
        return new Driver(cluster, ownsCluster ? List.of(client, cluster) : List.of(client), (address, subscribes) -> {
            int colon = address.lastIndexOf(':');
            var node = RedisURI.builder(settings).withHost(address.substring(0, colon));
            return open(
                    client,
                    node.withPort(Integer.parseInt(address.substring(colon + 1)))
                            .build(),
                    subscribes);
        });
    }

    boolean isCluster() {
        return cluster != null;
    }

    /** The connections to a cluster outlive the user's client, but not its threads. */
    boolean isShutDown() {
        return isShutDown
                || (cluster != null
                        && cluster.getResources().eventExecutorGroup().isShuttingDown());
    }

    /** Returns the addresses of the cluster's nodes. Blocks until it has succeeded once. */
    List<String> nodes() {
        if (cluster == null) return List.of();
        return cluster.getPartitions().stream().map(Driver::addressOf).toList();
    }

    /** Blocks until the map is loaded again, and returns whether that has worked. */
    boolean refreshMap() {
        try {
            if (cluster != null) cluster.refreshPartitions();
            return true;
        } catch (RuntimeException e) {
            Loop.LOG.debug("the map of the cluster cannot be loaded", e);
            return false;
        }
    }

    @Nullable
    String ownerOf(int slot) {
        RedisClusterNode node = cluster == null ? null : cluster.getPartitions().getPartitionBySlot(slot);
        return node == null ? null : addressOf(node);
    }

    StatefulRedisConnection<String, String> connect(String address, boolean subscribes) {
        // After its shutdown, a client with shared resources would block for ever.
        if (isShutDown()) throw new IllegalStateException("the Redis client is shut down");
        return connector.connect(address, subscribes);
    }

    /** Must be called once for each connection. Only the shutdown of its client can have closed it before. */
    void disconnect(StatefulRedisConnection<String, String> connection) {
        if (connection instanceof RedisChannelHandler<?, ?> handler && handler.isClosed()) isShutDown = true;
        else track(connection.closeAsync());
    }

    @SuppressWarnings("CollectionUndefinedEquality") // A future equals only itself.
    void track(CompletableFuture<?> change) {
        changes.add(change);
        change.whenComplete((unused, error) -> changes.remove(change));
    }

    /** Waits for the connections first, because the shutdown of a client logs errors for those that are changing. */
    void close() {
        for (double end = Loop.now() + SHUTDOWN_MS; !changes.isEmpty() && Loop.now() < end; ) {
            Loop.await(CompletableFuture.allOf(changes.toArray(CompletableFuture<?>[]::new)), end - Loop.now());
        }
        for (AbstractRedisClient own : owned) Loop.await(own.shutdownAsync(), SHUTDOWN_MS);
    }

    private static StatefulRedisConnection<String, String> open(
            RedisClient client, RedisURI server, boolean subscribes) {
        return subscribes ? client.connectPubSub(server) : client.connect(server);
    }

    private static String addressOf(RedisClusterNode node) {
        return node.getUri().getHost() + ":" + node.getUri().getPort();
    }
}
