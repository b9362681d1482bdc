package io.github.redislock.redisson;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.redislock.Locks;
import io.github.redislock.Server;
import io.github.redislock.redisson.RedissonLocks.Stage;
import org.junit.jupiter.api.Test;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.spring.data.connection.RedissonConnectionFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.data.redis.core.StringRedisTemplate;

/** Has the beans of docs/MOVING.md for Redisson's starter. It also runs with the oldest Spring Boot. */
class StarterTest {
    @EnableAutoConfiguration
    static class Service {
        @Bean
        Locks locks(@Value("${locks.uri}") String uri) {
            return Locks.connect(uri).removeShutdownHook();
        }

        @Bean
        static BeanPostProcessor wrapRedisson(ObjectProvider<Locks> locks, Environment settings) {
            Stage stage = settings.getRequiredProperty("locks.stage", Stage.class);
            return new BeanPostProcessor() {
                @Override
                public Object postProcessAfterInitialization(Object bean, String name) {
                    if (!(bean instanceof RedissonClient client)) return bean;
                    return RedissonLocks.wrap(client, locks.getObject(), stage);
                }
            };
        }

        @Bean
        RedissonConnectionFactory redissonConnectionFactory(RedissonClient client) {
            return new RedissonConnectionFactory(RedissonLocks.unwrap(client));
        }
    }

    @Test
    void theStartersClientTakesBothLocksAndKeepsItsProperties() {
        try (var server = new Server();
                var context = SpringApplication.run(
                        Service.class,
                        "--spring.main.banner-mode=off",
                        "--spring.data.redis.host=127.0.0.1",
                        "--spring.data.redis.port=" + server.port,
                        "--spring.data.redis.database=3",
                        "--locks.uri=" + server.uri() + "/3",
                        "--locks.stage=BOTH")) {
            server.redis().select(3);
            RLock lock = context.getBean(RedissonClient.class).getLock("k");
            lock.lock();
            try {
                context.getBean(StringRedisTemplate.class).opsForValue().set("guest", "alice");
                assertEquals(3, server.redis().exists("k", "k:redis-lock", "guest"));
            } finally {
                lock.unlock();
            }
        }
    }
}
