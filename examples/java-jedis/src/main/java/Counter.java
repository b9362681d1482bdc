// Protects a counter with Lock.java. Usage: mvn -q compile exec:java -Dexec.args=PORT

import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import redis.clients.jedis.RedisClient;

public final class Counter {
  private static Void addOne(RedisClient redis) throws InterruptedException {
    try (var lock = new Lock(redis, "hits:lock")) {
      long hits = Long.parseLong(redis.get("hits"));
      lock.write("SET", "hits", hits + 1);
    }
    return null;
  }

  private static void expect(boolean ok, String what) {
    if (!ok) throw new AssertionError("this did not happen: " + what);
    System.out.println(what);
  }

  static boolean isRefused(Runnable step) {
    try {
      step.run();
      return false;
    } catch (Lock.LockLost lost) {
      return true;
    }
  }

  public static void main(String[] args) throws Exception {
    var workers = Executors.newFixedThreadPool(10);
    try (var redis = RedisClient.create("127.0.0.1", args.length > 0 ? Integer.parseInt(args[0]) : 6379)) {
      redis.set("hits", "0");
      var turns = Collections.<Callable<Void>>nCopies(100, () -> addOne(redis));
      for (var turn : workers.invokeAll(turns)) turn.get();
      expect(redis.get("hits").equals("100"), "10 threads added 1 a hundred times: 100");

      try (var lock = new Lock(redis, "hits:lock")) {
        redis.del("hits:lock"); // an operator breaks the lock
        addOne(redis);
        expect(isRefused(() -> lock.write("SET", "hits", 0)), "a write after the lock was lost is refused");
      }
      expect(redis.get("hits").equals("101"), "the late write changed nothing");
    } finally {
      workers.shutdownNow();
    }
  }
}
