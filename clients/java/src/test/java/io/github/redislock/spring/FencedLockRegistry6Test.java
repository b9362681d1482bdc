package io.github.redislock.spring;

import static io.github.redislock.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.redislock.Locks;
import io.github.redislock.Server;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

/** Also runs with Spring Integration 6. FencedLockRegistryTest has the behaviour that both registries share. */
class FencedLockRegistry6Test {
    /** Spring reads all methods of a bean, so none of them may name a type that is missing. */
    @Test
    void theRegistryIsABeanThatElectsALeader() {
        try (var server = new Server();
                Locks locks = Locks.connect(server.uri());
                var context = new AnnotationConfigApplicationContext()) {
            var registry = new FencedLockRegistry6(locks, "shop", Duration.ofHours(1));
            var election = new LockRegistryLeaderInitiator(registry);
            election.setHeartBeatMillis(20);
            context.registerBean(FencedLockRegistry6.class, () -> registry);
            context.registerBean(LockRegistryLeaderInitiator.class, () -> election);
            context.refresh();
            eventually("it leads", () -> election.getContext().isLeader());
            registry.renewLock("leader");
            assertEquals(1L, server.info("shop:leader", "holders"));
            assertTrue((Long) server.holder("shop:leader", "ttl-ms") > 3_000_000);
            election.stop();
            eventually("the lock is free", () -> server.redis().dbsize() == 0);
        }
    }
}
