package io.github.redislock.spring;

import io.github.redislock.Locks;
import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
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
     * @throws IllegalArgumentException if the factory has a static list of a master and its replicas
     */
    public static Locks of(LettuceConnectionFactory factory) {
        AbstractRedisClient client = factory.getRequiredNativeClient();
        if (client instanceof RedisClusterClient cluster)
            return Locks.of(cluster).removeShutdownHook();
        if (!factory.isRedisSentinelAware()) requireAddress((RedisClient) client);
        return Locks.of((RedisClient) client).removeShutdownHook();
    }

    /** A factory does not tell whether it has a static list. Its client then has no address, and cannot connect. */
    private static void requireAddress(RedisClient client) {
        try {
            client.connect().close();
        } catch (IllegalStateException e) {
            throw new IllegalArgumentException(
                    "redis-lock cannot use a RedisStaticMasterReplicaConfiguration: pass the address of the master to Locks.connect",
                    e);
        } catch (RedisException e) {
            // The server can come later. Locks logs the cause.
        }
    }
}
