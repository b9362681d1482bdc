package io.github.redislock;

import static org.junit.jupiter.api.Assertions.assertTrue;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.api.sync.RedisCommands;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.BindException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.NullUnmarked;

/** A real server with the module, on a free port of the loopback address. */
@NullUnmarked
public final class Server implements AutoCloseable {
    public static final String MODULE = Path.of(
                    System.getenv().getOrDefault("REDIS_LOCK_MODULE", "../../target/release/libredis_lock.so"))
            .toAbsolutePath()
            .toString();
    private static final String PROGRAM = System.getenv().getOrDefault("REDIS_SERVER", "redis-server");
    private static final RedisClient CLIENT = RedisClient.create();
    // tests/ports.txt lists the range.
    private static final int FIRST_PORT = 2_000;
    private static final int PORT_COUNT = 2_000;
    private static final AtomicInteger NEXT_PORT = new AtomicInteger(new Random().nextInt(PORT_COUNT));

    public final int port;
    private final Process process;
    private final StatefulRedisConnection<String, String> connection;

    /** Starts a server with these lines in its configuration. */
    public Server(String... settings) {
        try {
            Path folder = Files.createTempDirectory(Files.createDirectories(Path.of("target/servers")), "")
                    .toAbsolutePath();
            port = freePort();
            var lines = new ArrayList<>(
                    List.of("port " + port, "bind 127.0.0.1", "save \"\"", "repl-diskless-sync-delay 0"));
            lines.addAll(List.of(settings));
            boolean isSentinel = lines.stream().anyMatch(line -> line.startsWith("sentinel"));
            if (!isSentinel) lines.add("loadmodule \"" + MODULE + "\"");
            if (lines.contains("cluster-enabled yes") && protectsClusterBus())
                lines.add("cluster-bus-port-protected-mode no");
            Files.write(folder.resolve("redis.conf"), lines);
            Path log = folder.resolve("log");
            var command = new ArrayList<>(List.of(PROGRAM, "redis.conf"));
            if (isSentinel) command.add("--sentinel");
            process = new ProcessBuilder(command)
                    .directory(folder.toFile())
                    .redirectErrorStream(true)
                    .redirectOutput(log.toFile())
                    .start();
            Runtime.getRuntime().addShutdownHook(new Thread(process::destroyForcibly));
            eventually(
                    "the server has started",
                    () -> !process.isAlive() || read(log).contains(isSentinel ? "+monitor" : "Ready to accept"));
            assertTrue(process.isAlive(), () -> read(log));
            connection = CLIENT.connect(RedisURI.create(uri()));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Starts a sentinel that knows the master as `main`. */
    public static Server sentinel(Server master) {
        return new Server("sentinel monitor main 127.0.0.1 " + master.port + " 1");
    }

    /** Returns a port below the ephemeral ones, which any new connection could take before the server binds them. */
    public static int freePort() throws IOException {
        for (int tries = 0; tries < PORT_COUNT; tries++) {
            int port = FIRST_PORT + NEXT_PORT.getAndIncrement() % PORT_COUNT;
            try (var socket = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
                return socket.getLocalPort();
            } catch (BindException e) {
                // Another program has this port.
            }
        }
        throw new IOException("no port is free");
    }

    /** Waits for at most 90 s, so that a busy machine fails no test. */
    public static void eventually(String what, BooleanSupplier condition) {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(90);
        while (!condition.getAsBoolean()) {
            assertTrue(System.nanoTime() < end, "not within 90 s: " + what);
            LockSupport.parkNanos(5_000_000);
        }
    }

    /**
     * Whether a cluster node needs TLS, or a setting that other servers refuse. That begins with Redis 8.12, whose
     * release candidates are called 8.11.
     */
    private static boolean protectsClusterBus() throws IOException {
        try (var output = new ProcessBuilder(PROGRAM, "--version").start().inputReader()) {
            Matcher version = Pattern.compile("Redis server v=(\\d+)\\.(\\d+)").matcher(output.readLine());
            if (!version.lookingAt()) return false;
            int major = Integer.parseInt(version.group(1));
            return major > 8 || (major == 8 && Integer.parseInt(version.group(2)) >= 11);
        }
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    public String uri() {
        return "redis://127.0.0.1:" + port;
    }

    public RedisCommands<String, String> redis() {
        return connection.sync();
    }

    /** Sends any command. */
    public Object call(Object... words) {
        return Connection.command(List.of(words))
                .apply(connection)
                .toCompletableFuture()
                .orTimeout(30, TimeUnit.SECONDS)
                .join();
    }

    public static Map<?, ?> fieldsOf(Object reply) {
        return Reply.fieldsOf(reply);
    }

    /** Returns a field of LOCK.INFO. */
    public Object info(String key, String field) {
        return fieldsOf(call("LOCK.INFO", key)).get(field);
    }

    /** Returns a field of the only holder. */
    public Object holder(String key, String field) {
        return fieldsOf(((List<?>) info(key, "held-by")).get(0)).get(field);
    }

    public void expectWaiters(String key, long count) {
        eventually(count + " callers wait", () -> info(key, "waiters").equals(count));
    }

    /** Counts the calls of a command, such as lock.acquire. */
    public long calls(String command) {
        Matcher found = Pattern.compile("cmdstat_" + command + ":calls=(\\d+)", Pattern.CASE_INSENSITIVE)
                .matcher(redis().info("commandstats"));
        return found.find() ? Long.parseLong(found.group(1)) : 0;
    }

    /** Sends a signal, such as STOP. */
    public void signal(String name) throws IOException, InterruptedException {
        new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid())
                .start()
                .waitFor();
    }

    @Override
    public void close() {
        connection.close();
        process.destroyForcibly();
    }
}
