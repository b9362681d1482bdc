package io.github.redislock.spring;

import io.github.redislock.Locks;
import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisClient;
import io.lettuce.core.cluster.RedisClusterClient;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/**
 * Makes {@link Locks} from the connection settings of a Spring application.
 *
 * <pre>{@code
 * Locks locks = SpringLocks.of(connectionFactory); // in a method with @Bean
 * }</pre>
 */
public final class SpringLocks {
    private SpringLocks() {}

    /**
     * {@return the locks of the factory's server, sentinels or cluster} They have no shutdown hook, because Spring first
     * lets its requests end, and then closes the bean.
     *
     * @param factory a factory that has started
     */
    public static Locks of(LettuceConnectionFactory factory) {
        AbstractRedisClient client = factory.getRequiredNativeClient();
        Locks locks = client instanceof RedisClusterClient cluster ? Locks.of(cluster) : Locks.of((RedisClient) client);
        return locks.removeShutdownHook();
    }
}
