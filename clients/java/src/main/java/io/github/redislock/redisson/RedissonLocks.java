package io.github.redislock.redisson;

import io.github.redislock.FencedLock;
import io.github.redislock.FencedReadWriteLock;
import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RReadWriteLock;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.CommonParams;
import org.redisson.config.BaseConfig;
import org.redisson.config.Config;
import org.redisson.config.NameMapper;

/**
 * Lets code that is written for Redisson 4 use the locks of redis-lock.
 *
 * <pre>{@code
 * RedissonClient redisson = RedissonLocks.wrap(Redisson.create(config), Locks.connect("redis://localhost:6379"));
 * RLock lock = redisson.getLock("seat:42");
 * lock.lock();
 * try {
 *     redisson.getBucket("seat:42:guest").set("alice");
 * } finally {
 *     lock.unlock();
 * }
 * }</pre>
 */
public final class RedissonLocks {
    private RedissonLocks() {}

    /**
     * {@return a client whose getLock, getFairLock, getSpinLock, getFencedLock and getReadWriteLock return our locks}
     * Its other methods that return a lock throw, also in {@code reactive()} and {@code rxJava()}. All other calls go to
     * Redisson. The locks follow Redisson's settings {@code lockWatchdogTimeout} and {@code nameMapper}.
     *
     * @param redisson the client for everything but locks
     * @param locks the locks. They lose their shutdown hook, and {@code shutdown} of the new client closes them.
     */
    public static RedissonClient wrap(RedissonClient redisson, Locks locks) {
        Config config = redisson.getConfig();
        if (Stream.of(Config.class.getMethods())
                .noneMatch(method -> method.getName().equals("getNameMapper"))) {
            throw new IllegalArgumentException("redis-lock needs Redisson 4 or newer");
        }
        LockOptions options = LockOptions.defaults().withTtl(Duration.ofMillis(config.getLockWatchdogTimeout()));
        List<NameMapper> mappers = List.of(config.getNameMapper(), formerMapper(config));
        return Proxies.of(RedissonClient.class, new Client(redisson, locks.removeShutdownHook(), options, mappers));
    }

    /**
     * {@return Redisson's own client, for code that casts it to the class Redisson} Its locks are those of Redisson.
     *
     * @param client a client from {@link #wrap}; any other client is returned as it is
     */
    public static RedissonClient unwrap(RedissonClient client) {
        return Proxies.handlerOf(client) instanceof Client wrapper ? wrapper.redisson : client;
    }

    /** Redisson still follows a mapper in the settings of its servers, but only their own kind shows them. */
    @SuppressWarnings("deprecation")
    private static NameMapper formerMapper(Config config) {
        List<Supplier<BaseConfig<?>>> kinds = List.of(
                config::useSingleServer,
                config::useSentinelServers,
                config::useClusterServers,
                config::useReplicatedServers,
                config::useMasterSlaveServers);
        for (Supplier<BaseConfig<?>> kind : kinds) {
            try {
                return kind.get().getNameMapper();
            } catch (IllegalStateException e) {
                // The servers are of another kind.
            }
        }
        return NameMapper.direct();
    }

    /** Redisson's own lock would have the key of ours, and fail whenever ours is held. */
    private static Object forwardUnlessLock(Object target, Method method, Object[] arguments, String alternative)
            throws Throwable {
        if (method.getName().endsWith("Lock")) throw Proxies.unsupported(method, alternative);
        return Proxies.forward(target, method, arguments);
    }

    private record Client(RedissonClient redisson, Locks locks, LockOptions options, List<NameMapper> mappers)
            implements Proxies.Handler {
        @Override
        public Object call(Method method, Object[] arguments) throws Throwable {
            return switch (method.getName()) {
                case "getLock", "getFairLock", "getSpinLock", "getFencedLock" -> {
                    String name = nameOf(arguments[0]);
                    yield lock(name, locks.lock(keyOf(name), options));
                }
                case "getReadWriteLock" -> {
                    String name = nameOf(arguments[0]);
                    FencedReadWriteLock both = locks.readWriteLock(keyOf(name), options);
                    yield new ReadWrite(lock(name, both.readLock()), lock(name, both.writeLock()));
                }
                case "reactive", "rxJava" ->
                    Proxies.of(method.getReturnType(), new Reactive(Proxies.forward(redisson, method, arguments)));
                case "shutdown", "shutdownAsync" -> {
                    locks.close();
                    yield Proxies.forward(redisson, method, arguments);
                }
                default ->
                    forwardUnlessLock(
                            redisson,
                            method,
                            arguments,
                            "Locks.acquire, which takes up to 64 keys and is not reentrant");
            };
        }

        private String keyOf(String name) {
            return mappers.stream()
                    .map(mapper -> mapper.map(name))
                    .filter(key -> !key.equals(name))
                    .findFirst()
                    .orElse(name);
        }

        private static String nameOf(Object argument) {
            return Objects.requireNonNull(
                    argument instanceof CommonParams params ? params.getName() : (String) argument, "name");
        }

        private static RLock lock(String name, FencedLock lock) {
            return Proxies.of(RFencedLock.class, new LockCalls(name, lock));
        }
    }

    private record Reactive(Object client) implements Proxies.Handler {
        @Override
        public Object call(Method method, Object[] arguments) throws Throwable {
            return forwardUnlessLock(client, method, arguments, "Locks.acquireAsync");
        }
    }

    private record ReadWrite(RLock readLock, RLock writeLock) implements RReadWriteLock {}
}
