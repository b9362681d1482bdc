package shop;

import io.github.redislock.Locks;
import io.github.redislock.shedlock.FencedLockProvider;
import io.github.redislock.spring.FencedLockRegistry;
import io.github.redislock.spring.SpringLocks;
import java.time.Duration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.annotation.EnableScheduling;

/** The locks of the scheduled job and of the leader election. */
@Configuration(proxyBeanMethods = false)
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "12h")
class LockBeans {
    @Bean
    Locks locks(LettuceConnectionFactory factory) {
        return SpringLocks.of(factory);
    }

    @Bean
    LockProvider lockProvider(Locks locks) {
        return new FencedLockProvider(locks);
    }

    @Bean
    FencedLockRegistry lockRegistry(Locks locks) {
        return new FencedLockRegistry(locks, "shop", Duration.ofSeconds(8));
    }

    @Bean
    LockRegistryLeaderInitiator election(FencedLockRegistry registry) {
        return new LockRegistryLeaderInitiator(registry);
    }
}
