// A distributed lock for programs that use Jedis. Copy this file into your program.

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledFuture;
import java.util.stream.Stream;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisException;

/** Holds a lock: {@code try (var lock = new Lock("report")) { ... }} */
final class Lock implements AutoCloseable {
  static final int TTL_MS = 2_000;
  static final int WAIT_MS = 30_000;
  static RedisClient server;
  private static final int POLL_MS = 20;
  private static final Set<String> TEMPORARY =
      Set.of("LOADING", "BUSY", "READONLY", "UNBLOCKED", "MASTERDOWN", "NOREPLICAS", "QUARANTINE", "WRONGTYPE");
  private static final ScheduledExecutorService TIMER = Executors.newScheduledThreadPool(2, task -> {
    var thread = new Thread(task, "lock-timer");
    thread.setDaemon(true); // The timer must not keep the program, and its locks, alive.
    return thread;
  });

  private final String key;
  private final String owner = "counter:" + UUID.randomUUID();
  private final long token;
  private final ScheduledFuture<?> extending;
  private volatile long deadline;

  /** The lock was lost, and another client may hold it now. Stop, and write nothing more. */
  static final class LockLost extends RuntimeException {}

  static void connect(int port) {
    var config = DefaultJedisClientConfig.builder()
        .socketTimeoutMillis(TTL_MS / 3) // short, so that the client can retry a failed EXTEND
        .build();
    server = RedisClient.builder().hostAndPort("127.0.0.1", port).clientConfig(config).build();
    server.ping(); // A waiter could not tell a wrong address from a restart.
  }

  static void disconnect() {
    server.close();
  }

  /** Waits for the lock. An interrupt, as by {@code Future.cancel(true)}, ends the wait and leaves the queue. */
  Lock(String key) throws InterruptedException {
    this.key = key;
    try {
      token = acquire();
    } catch (InterruptedException | RuntimeException error) {
      release(); // The owner may be in the queue, or may just have got the lock.
      throw error;
    }
    extending = TIMER.scheduleAtFixedRate(this::extend, TTL_MS / 3, TTL_MS / 3, MILLISECONDS);
  }

  // Waits with QUEUE instead of BLOCK, because an interrupt does not end a read from a socket.
  private long acquire() throws InterruptedException {
    long end = System.nanoTime() + MILLISECONDS.toNanos(WAIT_MS);
    while (true) {
      long asked = System.nanoTime();
      JedisException trouble = null;
      try {
        Object reply = send("LOCK.ACQUIRE", owner, TTL_MS, "QUEUE", TTL_MS);
        if (Thread.interrupted()) throw new InterruptedException();
        deadline = validUntil(asked);
        if (reply != null && !hasPassed(deadline)) return (Long) reply;
      } catch (JedisException error) {
        if (error.getCause() instanceof InterruptedException interrupt) throw interrupt; // while the pool was empty
        if (!isTemporary(error)) throw error;
        trouble = error;
      }
      if (hasPassed(end)) throw trouble != null ? trouble : new IllegalStateException("others hold " + key);
      Thread.sleep(POLL_MS);
    }
  }

  private static boolean isTemporary(JedisException error) {
    return !(error instanceof JedisDataException) || TEMPORARY.contains(error.getMessage().split(" ")[0]);
  }

  // The margin allows for a server whose clock runs faster.
  private static long validUntil(long asked) {
    return asked + MILLISECONDS.toNanos(TTL_MS - TTL_MS / 100 - 2);
  }

  private static boolean hasPassed(long time) {
    return System.nanoTime() - time >= 0;
  }

  private Object send(String command, Object... args) {
    var words = new CommandArguments(command::getBytes).key(key);
    for (Object arg : args) words.add(arg.toString());
    return server.executeCommand(words);
  }

  private void extend() {
    if (hasPassed(deadline)) return;
    long asked = System.nanoTime();
    try {
      boolean held = send("LOCK.EXTEND", owner, TTL_MS).equals(1L);
      deadline = held ? validUntil(asked) : asked;
    } catch (JedisException error) {
      // Retry.
    }
  }

  /** Throws LockLost if the lock is lost. Call this method between the steps of a long task. */
  void check() {
    if (hasPassed(deadline)) throw new LockLost();
  }

  /** Runs a write command, but only if the lock is still held. */
  Object write(Object... command) {
    try {
      return send("LOCK.GUARD", Stream.concat(Stream.of(token), Stream.of(command)).toArray());
    } catch (JedisDataException error) {
      throw error.getMessage().startsWith("STALE") ? new LockLost() : error;
    }
  }

  private void release() {
    boolean interrupted = Thread.interrupted(); // An interrupted thread cannot wait for a connection of the pool.
    try {
      send("LOCK.RELEASE", owner, "CANCEL", 10_000); // also refuses an ACQUIRE that is still on its way
    } catch (JedisException error) {
      // The server releases the lock when its lease expires.
    } finally {
      if (interrupted) Thread.currentThread().interrupt();
    }
  }

  @Override
  public void close() {
    extending.cancel(false);
    release();
  }
}
