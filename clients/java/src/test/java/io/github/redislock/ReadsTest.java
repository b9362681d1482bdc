package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static io.github.redislock.Server.fieldsOf;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Arrays.asList;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.protocol.ProtocolVersion;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

@NullUnmarked
class ReadsTest extends Scene {
    private static final byte[] BINARY = {(byte) 0xff, 0, '\r', '\n', (byte) 0xc3};

    @Test
    void repliesArriveWholeWithResp2() throws Exception {
        RedisClient client = RedisClient.create(server.uri());
        closeLater(client::shutdown);
        client.setOptions(
                ClientOptions.builder().protocolVersion(ProtocolVersion.RESP2).build());
        try (Hold hold = closeLater(Locks.of(client)).acquire("{k}", LONG)) {
            expectWholeReplies(hold);
            assertEquals(List.of("a", "1.5", "b", "inf"), hold.guard("ZRANGE", "{k}scores", 0, -1, "WITHSCORES"));
        }
    }

    @Test
    void repliesArriveWholeWithResp3InACluster() throws Exception {
        Server node = closeLater(new Server(
                "cluster-enabled yes", "cluster-announce-ip 127.0.0.1", "cluster-port " + Server.freePort()));
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383);
        eventually("the cluster is up", () -> node.redis().clusterInfo().contains("cluster_state:ok"));
        try (Hold hold = closeLater(Locks.connectCluster(node.uri())).acquire("{k}", LONG)) {
            expectWholeReplies(hold);
            assertEquals(Double.POSITIVE_INFINITY, hold.guard("ZSCORE", "{k}scores", "b"));
            assertEquals(
                    List.of(List.of("a", 1.5), List.of("b", Double.POSITIVE_INFINITY)),
                    hold.guard("ZRANGE", "{k}scores", 0, -1, "WITHSCORES"));
        }
    }

    private static void expectWholeReplies(Hold hold) {
        assertNull(hold.guard("GET", "{k}missing"));
        assertEquals(0L, hold.guard("EXISTS", "{k}missing"));
        for (String text : List.of("", "-STALE no", "\0\r\n", "\ufeff\ufffd🔒", "ä".repeat(1 << 19))) {
            hold.guard("SET", "{k}text", text);
            assertTrue(text.equals(hold.guard("GET", "{k}text")));
        }
        hold.guard("SET", "{k}text", "");
        assertEquals(asList(null, "", null), hold.guard("MGET", "{k}missing", "{k}text", "{k}missing"));

        byte[] surrogate = {(byte) 0xed, (byte) 0xa0, (byte) 0x80};
        for (byte[] value : List.of(BINARY, surrogate, Arrays.copyOf(BINARY, 1 << 20), new byte[] {0, 1})) {
            hold.guard("SET", "{k}binary", value);
            Object reply = hold.guard("GET", "{k}binary");
            byte[] bytes = reply instanceof String text ? text.getBytes(UTF_8) : (byte[]) reply;
            assertArrayEquals(value, bytes);
        }
        hold.guard("BITFIELD", "{k}bits", "SET", "i64", 0, Long.MAX_VALUE);
        assertEquals(List.of(Long.MAX_VALUE), hold.guard("BITFIELD_RO", "{k}bits", "GET", "i64", 0));

        assertEquals(List.of(), hold.guard("HGETALL", "{k}hash"));
        hold.guard("HSET", "{k}hash", "empty", "", "binary", BINARY);
        Map<?, ?> hash = fieldsOf(hold.guard("HGETALL", "{k}hash"));
        assertEquals("", hash.get("empty"));
        assertArrayEquals(BINARY, (byte[]) hash.get("binary"));
        hold.guard("SADD", "{k}set", "a");
        assertEquals(List.of("a"), hold.guard("SMEMBERS", "{k}set"));
        hold.guard("ZADD", "{k}scores", 1.5, "a", "inf", "b");
        hold.guard("GEOADD", "{k}places", 1, 1, "a");
        List<?> places = (List<?>) hold.guard("GEOPOS", "{k}places", "missing", "a", "missing");
        assertEquals(asList(null, places.get(1), null), places);
        assertEquals(2, ((List<?>) places.get(1)).size());

        hold.guard("XADD", "{k}stream", "1-1", "field", "value");
        hold.guard("XGROUP", "CREATE", "{k}stream", "first", 0);
        hold.guard("XGROUP", "CREATE", "{k}stream", "second", 0);
        List<?> entries = List.of(List.of("1-1", List.of("field", "value")));
        assertEquals(entries, hold.guard("XRANGE", "{k}stream", "-", "+"));
        Map<?, ?> stream = fieldsOf(hold.guard("XINFO", "STREAM", "{k}stream", "FULL"));
        assertEquals(entries, stream.get("entries"));
        List<?> groups = (List<?>) stream.get("groups");
        assertEquals(2, groups.size());
        for (Object group : groups) {
            assertEquals(List.of(), fieldsOf(group).get("pending"));
            assertEquals(List.of(), fieldsOf(group).get("consumers"));
        }
    }

    @Test
    void aReadAfterALossThrows() throws Exception {
        Hold hold = locks.acquire("k", LONG);
        server.redis().del("k");
        assertThrows(LockLostException.class, () -> hold.guard("GET", "missing"));
    }
}
