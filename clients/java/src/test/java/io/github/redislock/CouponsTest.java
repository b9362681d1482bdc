package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import examples.Coupons;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

/** Tests examples/Coupons.java. */
@NullUnmarked
class CouponsTest extends Scene {
    private static final String CONFIRM = "redislock.confirm-grants yes\nappendonly yes";

    /** A master with confirmed grants, and its two replicas. */
    private record Group(Server master, List<Server> replicas) {
        /** Keeps the replicas away with a wrong password, so that they can return without a full synchronization. */
        void dropReplicas() {
            setPasswordOfReplicas("wrong");
            master.call("CLIENT", "KILL", "TYPE", "replica");
        }

        void setPasswordOfReplicas(String password) {
            for (Server replica : replicas) replica.call("CONFIG", "SET", "masterauth", password);
        }
    }

    @Test
    void eachUserGetsOneCouponWhileTheStockLasts() throws Exception {
        assertFalse(Coupons.claim(locks, "alice"), "the stock has no key yet");
        server.call("SET", "{sale}:stock", 1);
        assertTrue(Coupons.claim(locks, "alice"));
        assertTrue(Coupons.claim(locks, "alice"));
        assertFalse(Coupons.claim(locks, "bob"));
        expectOnlyAliceWon(server, "0");
        assertEquals(2, server.calls("lock.commit"), "the second claim confirms the first");
    }

    @Test
    void aClaimSettlesACommitWhoseReplyIsLost() throws Exception {
        server.call("SET", "{sale}:stock", 5);
        Proxy proxy = closeLater(new Proxy(server.port));
        proxy.losesReplyTo.set("LOCK.COMMIT");
        assertTrue(Coupons.claim(closeLater(Locks.connect(proxy.uri())), "alice"));
        assertNull(proxy.losesReplyTo.get());
        expectOnlyAliceWon(server, "4");
        assertEquals(2, server.calls("lock.commit"), "the second try confirms the first");
    }

    @Test
    void aClaimOutlastsALostLock() throws Exception {
        server.call("SET", "{sale}:stock", 5);
        Proxy proxy = closeLater(new Proxy(server.port));
        proxy.beforeCommit.set(() -> server.call("DEL", "{sale}:lock"));
        assertTrue(Coupons.claim(closeLater(Locks.connect(proxy.uri())), "alice"));
        assertEquals(2, server.calls("lock.commit"));
        expectOnlyAliceWon(server, "4");
    }

    @Test
    void aClaimPassesOtherErrorsOn() {
        server.call("SET", "{sale}:stock", 5);
        server.call("ACL", "SETUSER", "default", "-lock.commit");
        LockException error = assertThrows(LockException.class, () -> Coupons.claim(locks, "alice"));
        assertTrue(error.getMessage().contains("NOPERM"), error.getMessage());
    }

    @Test
    void aClaimOutlastsMissingReplicas() throws Exception {
        Group group = startGroup();
        Server master = group.master();
        master.call("SET", "{sale}:stock", 5);
        Proxy proxy = closeLater(new Proxy(master.port));
        proxy.beforeCommit.set(group::dropReplicas);
        Locks own = closeLater(Locks.connect(proxy.uri()));
        var claim = new Task<>(() -> Coupons.claim(own, "alice"));
        eventually(
                "the commit gets NOREPLICAS",
                () -> master.calls("lock.commit") > 0
                        && master.redis().info("errorstats").contains("NOREPLICAS"));
        group.setPasswordOfReplicas("");
        assertTrue(claim.get());
        expectOnlyAliceWon(master, "4");
    }

    /** `claim` waits for a minute, so this test gives its condition the error of a shorter wait. */
    @Test
    void aWaitWithoutReplicasEndsWithTheErrorThatAClaimRepeats() throws Exception {
        Group group = startGroup();
        Locks own = closeLater(Locks.connect(group.master().uri()));
        assertFalse(Coupons.claim(own, "alice")); // waits for the replicas
        group.dropReplicas();
        LockOptions brief = DEFAULTS.withWait(Duration.ofMillis(1500));
        // On a busy machine, a wait can end before any reply.
        eventually(
                "a wait ends with NOREPLICAS",
                () -> Coupons.lacksReplica(assertThrows(LockException.class, () -> own.acquire("{sale}:lock", brief))));
    }

    private Group startGroup() {
        Server master = closeLater(new Server(CONFIRM));
        String follow = "replicaof 127.0.0.1 " + master.port;
        return new Group(
                master, List.of(closeLater(new Server(CONFIRM, follow)), closeLater(new Server(CONFIRM, follow))));
    }

    private static void expectOnlyAliceWon(Server master, String stock) {
        assertEquals(stock, master.redis().get("{sale}:stock"));
        assertEquals(Set.of("alice"), master.redis().smembers("{sale}:winners"));
    }
}
