package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.spring.SpringLocks;
import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.models.partitions.Partitions;
import io.lettuce.core.codec.RedisCodec;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.failover.MultiDbClient;
import io.lettuce.core.failover.api.DatabaseConfig;
import io.lettuce.core.internal.HostAndPort;
import io.lettuce.core.resource.ClientResources;
import io.lettuce.core.resource.MappingSocketAddressResolver;
import io.lettuce.core.resource.NettyCustomizer;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelOutboundHandlerAdapter;
import io.netty.channel.ChannelPromise;
import io.netty.resolver.AbstractAddressResolver;
import io.netty.resolver.AddressResolver;
import io.netty.resolver.AddressResolverGroup;
import io.netty.util.concurrent.EventExecutor;
import io.netty.util.concurrent.Promise;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.serializer.StringRedisSerializer;
import reactor.core.publisher.Mono;

/** Tries each way in which Lettuce and Spring let a program change the address, the database or the keys. */
@NullUnmarked
class RoutesTest extends Scene {
    private static final String HOST = "127.0.0.1";

    /** The real port for each port that a program or a server names. */
    private final Map<Integer, Integer> ports = new ConcurrentHashMap<>();
    /** Has the module, and listens where a connection arrives if it ignores the map. */
    private final Server decoy = closeLater(new Server());

    @Test
    void aMappedServerIsFollowed() throws Exception {
        ports.put(decoy.port, server.port);
        RedisURI uri = RedisURI.create(decoy.uri());
        for (ClientResources resources : waysToMap()) {
            RedisClient client = closeLater(RedisClient.create(resources, uri));
            expectAllAt(server, Locks.of(client));
            expectAllAt(server, Locks.of(client, uri));
            expectAllAt(server, SpringLocks.of(factory(new RedisStandaloneConfiguration(HOST, decoy.port), resources)));
        }
    }

    @Test
    void aMappedSentinelAndItsMasterAreFollowed() throws Exception {
        int named = Server.freePort();
        ports.put(named, closeLater(Server.sentinel(decoy)).port);
        ports.put(decoy.port, server.port);
        RedisURI uri = RedisURI.create("redis-sentinel://" + HOST + ":" + named + "#main");
        var settings = new RedisSentinelConfiguration().master("main").sentinel(HOST, named);
        for (ClientResources resources : waysToMap()) {
            expectAllAt(server, Locks.of(closeLater(RedisClient.create(resources, uri)), uri));
            expectAllAt(server, SpringLocks.of(factory(settings, resources)));
        }
    }

    @Test
    void aMappedClusterIsFollowed() throws Exception {
        Server node = nodeBehindTheDecoy();
        ports.put(decoy.port, node.port);
        RedisURI uri = RedisURI.create(decoy.uri());
        var settings = new RedisClusterConfiguration(List.of(HOST + ":" + decoy.port));
        for (ClientResources resources : waysToMap()) {
            expectAllAt(node, Locks.of(closeLater(RedisClusterClient.create(resources, uri)), uri));
            expectAllAt(node, SpringLocks.of(factory(settings, resources)));
        }
    }

    @Test
    void aMappedRedirectionIsFollowed() throws Exception {
        Server next = nodeBehindTheDecoy();
        ports.put(decoy.port, next.port);
        int bus = Server.freePort();
        Server first =
                closeLater(new Server("cluster-enabled yes", "cluster-announce-ip " + HOST, "cluster-port " + bus));
        next.call("CLUSTER", "MEET", HOST, first.port, bus);
        eventually("the nodes have met", () -> first.redis().clusterInfo().contains("cluster_state:ok"));
        RedisURI uri = RedisURI.create(first.uri());
        // This map gives all slots to the wrong node, so only a redirection leads to the right one.
        var client = closeLater(new RedisClusterClient(closing(mappingResolver()), List.of(uri)) {
            @Override
            protected Partitions determinePartitions(Partitions current, Map<RedisURI, Partitions> views) {
                return withPort(super.determinePartitions(current, views), first.port);
            }
        });
        expectAllAt(next, Locks.of(client, uri));
        assertTrue(first.redis().info("errorstats").contains("MOVED"));
    }

    @Test
    void aClusterClientThatRewritesItsMapIsFollowed() throws Exception {
        Server node = nodeBehindTheDecoy();
        RedisURI uri = RedisURI.create(node.uri());
        var client = closeLater(new RedisClusterClient(null, List.of(uri)) {
            @Override
            protected boolean useDynamicRefreshSources() {
                return false;
            }

            @Override
            protected Partitions determinePartitions(Partitions current, Map<RedisURI, Partitions> views) {
                return withPort(super.determinePartitions(current, views), node.port);
            }
        });
        expectAllAt(node, Locks.of(client, uri));
    }

    @Test
    void aClientThatOverridesItsAddressIsFollowed() throws Exception {
        RedisURI uri = RedisURI.create(decoy.uri());
        RedisClient client = closeLater(new RedisClient(null, uri) {
            @Override
            @SuppressWarnings("deprecation") // Older versions of Lettuce have only this hook.
            protected Mono<SocketAddress> getSocketAddress(RedisURI unused) {
                return Mono.just(new InetSocketAddress(InetAddress.getLoopbackAddress(), server.port));
            }
        });
        expectAllAt(server, Locks.of(client));
        expectAllAt(server, Locks.of(client, uri));
    }

    /** Netty's native transport would replace the usual one in all tests, so they lack it. */
    @Test
    void aUnixSocketFailsWithoutANativeTransportAsInLettuce(@TempDir Path folder) {
        Path socket = folder.resolve("s");
        closeLater(new Server("unixsocket " + socket));
        RedisClient client = closeLater(RedisClient.create("redis-socket://" + socket));
        String cause =
                assertThrows(IllegalStateException.class, client::connect).getMessage();
        String text = assertThrows(IllegalArgumentException.class, () -> Locks.of(client))
                .getMessage();
        assertTrue(text.contains(cause), text);
    }

    /** The notice names a second address of the same database. The first one stays valid. */
    @Test
    void aHoldOutlastsAMaintenanceNoticeAtItsFirstAddress() throws Exception {
        List<Channel> channels = new CopyOnWriteArrayList<>();
        ClientResources resources = closing(ClientResources.builder().nettyCustomizer(new NettyCustomizer() {
            @Override
            public void afterChannelInitialized(Channel channel) {
                channels.add(channel);
            }
        }));
        Locks own = closeLater(Locks.of(closeLater(RedisClient.create(resources, server.uri()))));
        try (Hold hold = own.acquire("k", LONG)) {
            hold.guard("INCR", "n");
            String target = HOST + ":" + decoy.port;
            String notice = ">4\r\n$6\r\nMOVING\r\n:1\r\n:600\r\n$" + target.length() + "\r\n" + target + "\r\n";
            List<Channel> told = List.copyOf(channels);
            // A connection misses the notice during its login. A closed one ends with an empty pipeline.
            eventually("Lettuce has closed the connections", () -> {
                for (Channel channel : told) {
                    if (channel.isActive()) channel.pipeline().fireChannelRead(Unpooled.copiedBuffer(notice, UTF_8));
                }
                return told.stream().allMatch(channel -> channel.pipeline().first() == null);
            });
            assertEquals(List.of(2L), hold.commit(List.of("INCR", "n")));
        }
        assertEquals(1, decoy.calls("hello"));
    }

    @Test
    void aMultiDbClientIsRefused() {
        RedisURI uri = RedisURI.create(server.uri());
        RedisClient client = closeLater((RedisClient)
                MultiDbClient.create(List.of(DatabaseConfig.builder(uri).build())));
        expectRefusal("the client of one database", () -> Locks.of(client));
        expectRefusal("the client of one database", () -> Locks.of(client, uri));
    }

    @Test
    void theDatabaseIsThatOfTheUriWhateverAConnectionSelects() throws Exception {
        RedisClient client = closeLater(RedisClient.create(server.uri() + "/2"));
        client.connect().sync().select(5);
        expectDatabase(2, Locks.of(client));
        expectDatabase(3, Locks.of(client, RedisURI.create(server.uri() + "/3")));
    }

    @Test
    void springsDatabaseIsReadOnce() throws Exception {
        var settings = new RedisStandaloneConfiguration(HOST, server.port);
        settings.setDatabase(2);
        LettuceConnectionFactory factory = factory(settings, closing(ClientResources.builder()));
        Locks earlier = SpringLocks.of(factory);
        factory.stop();
        settings.setDatabase(3);
        factory.start();
        expectDatabase(2, earlier);
        expectDatabase(3, SpringLocks.of(factory));
    }

    @Test
    void springsReadFromSendsNoLockToAReplica() throws Exception {
        Server replica = closeLater(new Server("replicaof " + HOST + " " + server.port));
        eventually("it follows", () -> replica.redis().info("replication").contains("master_link_status:up"));
        var client = LettuceClientConfiguration.builder()
                .readFrom(ReadFrom.REPLICA_PREFERRED)
                .build();
        expectAllAt(server, SpringLocks.of(factory(new RedisStandaloneConfiguration(HOST, server.port), client)));
        Locks wrong = closeLater(SpringLocks.of(factory(new RedisStandaloneConfiguration(HOST, replica.port), client)));
        String text =
                assertThrows(LockException.class, wrong.lock("k")::tryLock).getMessage();
        assertTrue(text.contains("READONLY"), text);
    }

    @Test
    void theCodecOfAConnectionOrATemplateChangesNoKeyOfOurs() throws Exception {
        RedisClient client = closeLater(RedisClient.create(server.uri()));
        client.connect(new Prefix()).sync().set("guest", "alice");
        var factory = factory(new RedisStandaloneConfiguration(HOST, server.port), client.getResources());
        var template = new StringRedisTemplate(factory);
        template.setKeySerializer(new StringRedisSerializer() {
            @Override
            public byte[] serialize(String key) {
                return super.serialize("shop:" + key);
            }
        });
        assertEquals("alice", template.opsForValue().get("guest"));
        for (Locks own : List.of(closeLater(Locks.of(client)), closeLater(SpringLocks.of(factory)))) {
            try (Hold hold = own.acquire("k")) {
                assertEquals(hold.token(), server.holder("k", "token"));
                assertNull(hold.guard("GET", "guest"));
                assertEquals("alice", hold.guard("GET", "shop:guest"));
            }
        }
    }

    @Test
    void aClientWhoseOwnCodecChangesKeysIsRefused() {
        var refusing = new StringCodec() {
            @Override
            public ByteBuffer encodeKey(String key) {
                throw new IllegalStateException("this thread has no tenant");
            }
        };
        for (StringCodec codec : List.of(new Prefix(), refusing)) {
            RedisClient client = closeLater(new RedisClient(null, RedisURI.create(server.uri())) {
                @Override
                protected RedisCodec<String, String> newStringStringCodec() {
                    return codec;
                }
            });
            expectRefusal("codec changes keys", () -> Locks.of(client));
        }
    }

    /** Sends each kind of command, and closes the locks. Each connection of Lettuce begins with HELLO. */
    private void expectAllAt(Server real, Locks own) throws Exception {
        real.redis().del("{ü}n");
        try (own) {
            ConnectionsTest.useAllConnections(own);
            try (Hold hold = own.acquire("{ü}a", LONG)) {
                assertEquals(hold.token(), real.holder("{ü}a", "token"));
                assertEquals(List.of(2L), hold.commit(List.of("INCR", "{ü}n")));
            }
        }
        real.redis().del("{ü}a", "{ü}b");
        assertEquals("2", real.redis().get("{ü}n"));
        assertEquals(1, decoy.calls("hello"), "only the test has connected to the decoy");
    }

    private void expectDatabase(int database, Locks own) throws InterruptedException {
        server.redis().select(database);
        try (own;
                Hold hold = own.acquire("k")) {
            assertEquals(hold.token(), server.holder("k", "token"));
        }
    }

    private Server nodeBehindTheDecoy() throws Exception {
        int bus = Server.freePort();
        Server node = closeLater(new Server(
                "cluster-enabled yes",
                "cluster-port " + bus,
                "cluster-announce-bus-port " + bus,
                "cluster-announce-ip " + HOST,
                "cluster-announce-port " + decoy.port));
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
        eventually("the cluster is up", () -> node.redis().clusterInfo().contains("cluster_state:ok"));
        return node;
    }

    private static Partitions withPort(Partitions map, int port) {
        map.forEach(node -> node.setUri(RedisURI.create(HOST, port)));
        return map;
    }

    private LettuceConnectionFactory factory(RedisConfiguration settings, ClientResources resources) {
        return factory(
                settings,
                LettuceClientConfiguration.builder().clientResources(resources).build());
    }

    private LettuceConnectionFactory factory(RedisConfiguration settings, LettuceClientConfiguration client) {
        var factory = settings instanceof RedisStandaloneConfiguration one
                ? new LettuceConnectionFactory(one, client)
                : new LettuceConnectionFactory(settings, client);
        closeLater(factory::destroy);
        factory.start();
        return factory;
    }

    private ClientResources closing(ClientResources.Builder builder) {
        ClientResources resources = builder.build();
        closeLater(resources::shutdown);
        return resources;
    }

    private List<ClientResources> waysToMap() {
        return List.of(closing(mappingResolver()), closing(resolverGroup()), closing(proxyHandler()));
    }

    private InetSocketAddress mapped(int port) {
        return new InetSocketAddress(InetAddress.getLoopbackAddress(), ports.getOrDefault(port, port));
    }

    /** Only the DnsResolver leads from the mapped host to a server. */
    private ClientResources.Builder mappingResolver() {
        return ClientResources.builder()
                .socketAddressResolver(MappingSocketAddressResolver.create(
                        host -> new InetAddress[] {InetAddress.getLoopbackAddress()},
                        named -> HostAndPort.of(
                                "127.0.0.2", mapped(named.getPort()).getPort())));
    }

    private ClientResources.Builder resolverGroup() {
        return ClientResources.builder().addressResolverGroup(new AddressResolverGroup<InetSocketAddress>() {
            @Override
            protected AddressResolver<InetSocketAddress> newResolver(EventExecutor executor) {
                return new AbstractAddressResolver<>(executor, InetSocketAddress.class) {
                    @Override
                    protected boolean doIsResolved(InetSocketAddress named) {
                        return false;
                    }

                    @Override
                    protected void doResolve(InetSocketAddress named, Promise<InetSocketAddress> result) {
                        result.setSuccess(mapped(named.getPort()));
                    }

                    @Override
                    protected void doResolveAll(InetSocketAddress named, Promise<List<InetSocketAddress>> result) {
                        result.setSuccess(List.of(mapped(named.getPort())));
                    }
                };
            }
        });
    }

    /** Diverts the connection as Netty's handlers for SOCKS and HTTP proxies do. */
    private ClientResources.Builder proxyHandler() {
        return ClientResources.builder().nettyCustomizer(new NettyCustomizer() {
            @Override
            public void afterChannelInitialized(Channel channel) {
                channel.pipeline().addFirst(new ChannelOutboundHandlerAdapter() {
                    @Override
                    public void connect(
                            ChannelHandlerContext next, SocketAddress named, SocketAddress local, ChannelPromise done) {
                        next.connect(mapped(((InetSocketAddress) named).getPort()), local, done);
                    }
                });
            }
        });
    }

    private static final class Prefix extends StringCodec {
        Prefix() {
            super(UTF_8);
        }

        @Override
        public ByteBuffer encodeKey(String key) {
            return UTF_8.encode("shop:" + key);
        }

        @Override
        public void encodeKey(String key, ByteBuf target) {
            target.writeBytes(encodeKey(key));
        }
    }
}
