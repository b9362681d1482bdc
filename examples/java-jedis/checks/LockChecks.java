import java.util.concurrent.FutureTask;
import redis.clients.jedis.RedisClient;

/** Runs the example, and tests the rest of Lock.java. Run it with java -ea, and the server's port. */
final class LockChecks {
  public static void main(String[] args) throws Exception {
    Counter.main(args);
    try (var redis = RedisClient.create("127.0.0.1", Integer.parseInt(args[0]))) {
      aCancelledTaskLeavesTheQueue(redis);
      aCancelledHolderReleasesTheLock(redis);
      anExtensionReportsALoss(redis);
    }
  }

  private static long waiters(RedisClient redis, String key) {
    return (Long) redis.eval("redis.setresp(3) return redis.call('LOCK.INFO', KEYS[1]).map.waiters", 1, key);
  }

  private static void aCancelledTaskLeavesTheQueue(RedisClient redis) throws Exception {
    var holder = new Lock(redis, "cancelled");
    var task = new FutureTask<>(() -> new Lock(redis, "cancelled"));
    var thread = new Thread(task);
    thread.start();
    for (int attempt = 0; waiters(redis, "cancelled") == 0; attempt++) {
      assert attempt < 2000 : "the task does not wait";
      Thread.sleep(10);
    }
    task.cancel(true);
    thread.join(20_000);
    assert !thread.isAlive() && waiters(redis, "cancelled") == 0;
    holder.close();
    assert !redis.exists("cancelled");
  }

  private static void aCancelledHolderReleasesTheLock(RedisClient redis) throws Exception {
    var lock = new Lock(redis, "held");
    Thread.currentThread().interrupt();
    lock.close();
    assert Thread.interrupted() && !redis.exists("held");
  }

  private static void anExtensionReportsALoss(RedisClient redis) throws Exception {
    try (var lock = new Lock(redis, "extended")) {
      lock.extend();
      redis.del("extended");
      assert Counter.isRefused(lock::extend);
    }
  }
}
