package io.github.redislock.spring;

import io.github.redislock.Locks;
import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.RedisClusterClient;
import java.util.Objects;
import java.util.Optional;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.connection.lettuce.RedisCredentialsProviderFactory;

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
        Locks locks = client instanceof RedisClusterClient cluster
                ? Locks.of(cluster, nodeOf(factory))
                : Locks.of((RedisClient) client);
        return locks.removeShutdownHook();
    }

    /** Returns the settings that the factory has given to each node of its cluster client. The host has no effect. */
    private static RedisURI nodeOf(LettuceConnectionFactory factory) {
        RedisClusterConfiguration cluster = Objects.requireNonNull(factory.getClusterConfiguration());
        LettuceClientConfiguration client = factory.getClientConfiguration();
        var node = RedisURI.builder().withHost("localhost").withTimeout(client.getCommandTimeout());
        node.withSsl(client.isUseSsl()).withVerifyPeer(client.getVerifyMode()).withStartTls(client.isStartTls());
        client.getClientName().ifPresent(node::withClientName);
        RedisCredentialsProviderFactory credentials =
                client.getRedisCredentialsProviderFactory().orElse(new RedisCredentialsProviderFactory() {});
        Optional.ofNullable(credentials.createCredentialsProvider(cluster)).ifPresent(node::withAuthentication);
        return node.build();
    }
}
