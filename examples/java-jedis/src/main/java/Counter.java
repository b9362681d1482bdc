// Protects a counter with a lock, using Jedis. Usage: mvn -q compile exec:java -Dexec.args=PORT
//
// This program shows how to use Lock.java.

import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;

public final class Counter {
  private static Void addOne() throws InterruptedException {
    try (var lock = new Lock("hits:lock")) {
      long hits = Long.parseLong(Lock.server.get("hits"));
      lock.write("SET", "hits", hits + 1);
    }
    return null;
  }

  private static void expect(boolean ok, String what) {
    if (!ok) throw new AssertionError("this did not happen: " + what);
    System.out.println(what);
  }

  private static boolean isRefused(Lock lock) {
    try {
      lock.write("SET", "hits", 0);
      return false;
    } catch (Lock.LockLost lost) {
      return true;
    }
  }

  public static void main(String[] args) throws Exception {
    Lock.connect(args.length > 0 ? Integer.parseInt(args[0]) : 6379);
    var workers = Executors.newFixedThreadPool(10);
    try {
      Lock.server.set("hits", "0");
      var turns = Collections.<Callable<Void>>nCopies(100, Counter::addOne);
      for (var turn : workers.invokeAll(turns)) turn.get();
      expect(Lock.server.get("hits").equals("100"), "10 threads added 1 a hundred times: 100");

      try (var lock = new Lock("hits:lock")) {
        Thread.sleep(Lock.TTL_MS * 3 / 2);
        lock.check();
        System.out.println("work that takes longer than the lease still holds the lock");
        Lock.server.del("hits:lock"); // an operator breaks the lock
        addOne();
        expect(isRefused(lock), "a write after the lock was lost is refused");
      }
      expect(Lock.server.get("hits").equals("101"), "the late write changed nothing");
    } finally {
      workers.shutdownNow();
      Lock.disconnect();
    }
  }
}
