package io.github.redislock;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/** Opens connections as the user's client does, and reads its map of the cluster. */
final class Driver {
    private final RedisClient client;
    private final @Nullable RedisClusterClient cluster;
    private final boolean ownsClient;

    private @Nullable String uri;
    /** Lettuce waits for a minute for a frozen sentinel. So after a try without success, another one comes first. */
    private final AtomicInteger firstSentinel = new AtomicInteger();

    Driver(String uri) {
        this(RedisClient.create(RedisURI.create(uri)), null, true);
        this.uri = uri;
    }

    Driver(RedisClient client) {
        this(client, null, false);
    }

    /** The connections of a cluster client send commands again on other nodes, so a plain client opens ours. */
    Driver(RedisClusterClient cluster) {
        this(RedisClient.create(cluster.getResources()), cluster, true);
        client.setOptions(cluster.getOptions());
    }

    private Driver(RedisClient client, @Nullable RedisClusterClient cluster, boolean ownsClient) {
        this.client = client;
        this.cluster = cluster;
        this.ownsClient = ownsClient;
    }

    boolean isCluster() {
        return cluster != null;
    }

    boolean isShutDown() {
        return client.getResources().eventExecutorGroup().isShuttingDown();
    }

    /** Returns the addresses of the cluster's nodes. Blocks until it has succeeded once. */
    List<String> nodes() {
        return cluster == null
                ? List.of()
                : cluster.getPartitions().stream().map(Driver::addressOf).toList();
    }

    @Nullable
    String ownerOf(int slot) {
        RedisClusterNode node = cluster == null ? null : cluster.getPartitions().getPartitionBySlot(slot);
        return node == null ? null : addressOf(node);
    }

    /** Blocks until the connection is open. Outside a cluster, it leads to the current master. */
    StatefulRedisConnection<String, String> connect(String address, boolean subscribes) {
        if (cluster != null) {
            int colon = address.lastIndexOf(':');
            // The URI of each node has the credentials and the TLS settings of the cluster.
            var node =
                    RedisURI.builder(cluster.getPartitions().iterator().next().getUri());
            node.withHost(address.substring(0, colon)).withPort(Integer.parseInt(address.substring(colon + 1)));
            return connect(node.build(), subscribes);
        }
        if (uri == null) return subscribes ? client.connectPubSub() : client.connect();
        RedisURI server = RedisURI.create(uri);
        int first = firstSentinel.getAndIncrement();
        Collections.rotate(server.getSentinels(), -first);
        var connection = connect(server, subscribes);
        firstSentinel.set(first);
        return connection;
    }

    void close() {
        if (ownsClient) Loop.await(client.shutdownAsync(), 2000);
    }

    private StatefulRedisConnection<String, String> connect(RedisURI server, boolean subscribes) {
        return subscribes ? client.connectPubSub(server) : client.connect(server);
    }

    private static String addressOf(RedisClusterNode node) {
        return node.getUri().getHost() + ":" + node.getUri().getPort();
    }
}
