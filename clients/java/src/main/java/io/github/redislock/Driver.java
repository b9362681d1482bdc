package io.github.redislock;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Opens connections as the user's client does, and reads its map of the cluster. */
final class Driver {
    private final RedisClient client;
    private final @Nullable RedisClusterClient cluster;
    private final boolean ownsClient;

    Driver(RedisClient client, boolean ownsClient) {
        this.client = client;
        this.cluster = null;
        this.ownsClient = ownsClient;
    }

    /** The connections of a cluster client send commands again on other nodes, so a plain client opens ours. */
    Driver(RedisClusterClient cluster) {
        this.client = RedisClient.create(cluster.getResources());
        this.cluster = cluster;
        this.ownsClient = true;
        client.setOptions(cluster.getOptions());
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
        if (cluster == null) return subscribes ? client.connectPubSub() : client.connect();
        int colon = address.lastIndexOf(':');
        // The URI of each node has the credentials and the TLS settings of the cluster.
        RedisURI uri = RedisURI.builder(
                        cluster.getPartitions().iterator().next().getUri())
                .withHost(address.substring(0, colon))
                .withPort(Integer.parseInt(address.substring(colon + 1)))
                .build();
        return subscribes ? client.connectPubSub(uri) : client.connect(uri);
    }

    void close() {
        if (ownsClient) Loop.await(client.shutdownAsync(), 2000);
    }

    private static String addressOf(RedisClusterNode node) {
        return node.getUri().getHost() + ":" + node.getUri().getPort();
    }
}
