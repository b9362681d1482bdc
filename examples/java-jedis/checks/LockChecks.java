import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.FutureTask;

/** Tests Lock.java. Run it with java -ea. */
final class LockChecks {
  public static void main(String[] args) throws Exception {
    try (var server = new Server()) {
      Lock.connect(server.port);
      aCancelledTaskLeavesTheQueue(server);
      aCancelledHolderReleasesTheLock(server);
      aWaiterSurvivesARestart(server);
      aWaiterSurvivesADemotion(server);
      theTimerDoesNotKeepTheProgramAlive();
    }
  }

  private static FutureTask<Object> task(String key) {
    return new FutureTask<>(() -> {
      try (var lock = new Lock(key)) {
        return lock.write("INCR", key + ":runs");
      }
    });
  }

  private static Thread startWaiting(Server server, String key, Runnable task) throws Exception {
    server.call("LOCK.ACQUIRE", key, "other", "600000");
    var thread = new Thread(task);
    thread.setDaemon(true);
    thread.start();
    Server.eventually("the task waits", () -> server.waiters(key) == 1);
    return thread;
  }

  private static void aCancelledTaskLeavesTheQueue(Server server) throws Exception {
    var task = task("cancelled");
    var thread = startWaiting(server, "cancelled", task);
    task.cancel(true);
    thread.join(20_000);
    assert !thread.isAlive() && server.waiters("cancelled") == 0;
    server.call("LOCK.RELEASE", "cancelled", "other");
    assert server.call("EXISTS", "cancelled", "cancelled:runs").equals(0L);
  }

  private static void aCancelledHolderReleasesTheLock(Server server) throws Exception {
    var lock = new Lock("held");
    Thread.currentThread().interrupt();
    lock.close();
    assert Thread.interrupted() && server.call("EXISTS", "held").equals(0L);
  }

  private static void aWaiterSurvivesARestart(Server server) throws Exception {
    var task = task("restarted");
    startWaiting(server, "restarted", task);
    server.close();
    Thread.sleep(200);
    Server.eventually("the server runs again", server::start);
    Server.eventually("the task waits again", () -> task.isDone() || server.waiters("restarted") == 1);
    assert !task.isDone();
    server.call("LOCK.RELEASE", "restarted", "other");
    assert task.get(30, SECONDS).equals(1L);
  }

  // Without a replica, the server withholds the reply to the waiter. A demotion answers it with UNBLOCKED.
  private static void aWaiterSurvivesADemotion(Server server) throws Exception {
    var task = task("demoted");
    startWaiting(server, "demoted", task);
    server.call("CONFIG", "SET", "redislock.confirm-grants", "yes");
    server.call("LOCK.RELEASE", "demoted", "other");
    Server.eventually("a reply is withheld",
        () -> new String((byte[]) server.call("INFO", "clients")).contains("blocked_clients:1"));
    server.call("REPLICAOF", "127.0.0.1", "" + server.port);
    server.call("CONFIG", "SET", "redislock.confirm-grants", "no");
    server.call("REPLICAOF", "NO", "ONE");
    assert task.get(30, SECONDS).equals(1L);
  }

  private static void theTimerDoesNotKeepTheProgramAlive() throws Exception {
    new Lock("forgotten").check();
    for (var thread : Thread.getAllStackTraces().keySet()) {
      assert thread.isDaemon() || thread == Thread.currentThread() : thread;
    }
  }
}
