import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.FutureTask;
import org.redisson.Redisson;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** Tests the record Locks, which examples/java-jedis/run-tests copies from docs/MOVING.md. Run it with java -ea. */
final class RedissonChecks {
  public static void main(String[] args) throws Exception {
    try (var server = new Server()) {
      var config = new Config();
      config.useSingleServer().setAddress("redis://127.0.0.1:" + server.port).setConnectionMinimumIdleSize(1);
      var redisson = Redisson.create(config);
      try {
        check(server, new Locks(redisson));
      } finally {
        redisson.shutdown();
      }
    }
  }

  private static void check(Server server, Locks locks) throws Exception {
    Long token = locks.send("seat:42", "LOCK.ACQUIRE", "other", 60_000);
    assert token.equals(server.call("LOCK.FENCE", "seat:42"));
    assert locks.send("seat:42", "LOCK.EXTEND", "other", 600_000).equals(1L);
    expectError("WRONGTYPE", () -> locks.redisson().getLock("seat:42").tryLock());

    var booking = new FutureTask<>(() -> {
      locks.book("alice");
      return new String((byte[]) server.call("GET", "seat:42:guest"));
    });
    new Thread(booking).start();
    Server.eventually("the booking waits", () -> server.waiters("seat:42") == 1);
    assert locks.send("seat:42", "LOCK.RELEASE", "other").equals(1L);
    assert booking.get(30, SECONDS).equals("alice");
    assert server.call("EXISTS", "seat:42").equals(0L);
    expectError("STALE", () -> locks.send("seat:42", "LOCK.GUARD", token, "SET", "seat:42:guest", "late"));
  }

  private static void expectError(String code, Runnable call) {
    try {
      call.run();
      throw new AssertionError("no error " + code);
    } catch (RedisException error) {
      assert error.getMessage().contains(code) : error;
    }
  }
}
