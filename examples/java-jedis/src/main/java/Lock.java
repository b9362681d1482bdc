// A small distributed lock for programs that use only Jedis. Copy this file into your program.
//
// The package in clients/java does more: it extends the lease for you, reports a loss at once, waits without polling,
// and keeps waiting during a restart or a failover. Here, an error of the server or the network ends the wait.

import java.util.UUID;
import java.util.stream.Stream;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisException;

/** Holds a lock for 30 seconds at a time: {@code try (var lock = new Lock(redis, "report")) { ... }} */
final class Lock implements AutoCloseable {
  private static final int TTL_MS = 30_000;
  private static final int POLL_MS = 20;
  private static final long WAIT_NS = 30_000_000_000L;

  private final UnifiedJedis redis;
  private final String key;
  private final String owner = "counter:" + UUID.randomUUID();
  private final long token;

  /** The lock was lost, and another client may hold it now. Stop, and write nothing more. */
  static final class LockLost extends RuntimeException {}

  /** Waits for the lock. An interrupt, as by {@code Future.cancel(true)}, ends the wait and leaves the queue. */
  Lock(UnifiedJedis redis, String key) throws InterruptedException {
    this.redis = redis;
    this.key = key;
    try {
      token = acquire();
    } catch (InterruptedException | RuntimeException error) {
      close(); // The owner may be in the queue, or may just have got the lock.
      throw error;
    }
  }

  // Waits with QUEUE instead of BLOCK, because an interrupt does not end a read from a socket.
  private long acquire() throws InterruptedException {
    for (long start = System.nanoTime(); System.nanoTime() - start < WAIT_NS; Thread.sleep(POLL_MS)) {
      if (send("LOCK.ACQUIRE", owner, TTL_MS, "QUEUE", 5_000) instanceof Long granted) return granted;
    }
    throw new IllegalStateException("others hold " + key);
  }

  /** Starts the 30 seconds again, or throws LockLost. Call this method between the steps of a long task. */
  void extend() {
    if (!send("LOCK.EXTEND", owner, TTL_MS).equals(1L)) throw new LockLost();
  }

  /** Runs a write command, but only if the lock is still held. */
  Object write(Object... command) {
    try {
      return send("LOCK.GUARD", Stream.concat(Stream.of(token), Stream.of(command)).toArray());
    } catch (JedisDataException error) {
      throw error.getMessage().startsWith("STALE") ? new LockLost() : error;
    }
  }

  @Override
  public void close() {
    boolean interrupted = Thread.interrupted(); // An interrupted thread cannot wait for a connection of the pool.
    try {
      send("LOCK.RELEASE", owner, "CANCEL", 10_000); // also refuses an ACQUIRE that is still on its way
    } catch (JedisException error) {
      // The server releases the lock when its lease expires.
    } finally {
      if (interrupted) Thread.currentThread().interrupt();
    }
  }

  private Object send(String command, Object... args) {
    var words = new CommandArguments(command::getBytes).key(key);
    for (Object arg : args) words.add(arg.toString());
    return redis.executeCommand(words);
  }
}
