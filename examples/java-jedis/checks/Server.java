import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.Callable;
import redis.clients.jedis.Jedis;

/** The program REDIS_SERVER with the module REDIS_LOCK_MODULE, on loopback. Its files are below the current folder. */
final class Server implements AutoCloseable {
  private final Path folder = Files.createTempDirectory(Path.of("."), "server");
  private Process process;
  int port;

  Server() throws Exception {
    for (int attempt = 0; attempt < 10; attempt++) { // Another program may have the port.
      port = 9000 + (int) (Math.random() * 1000);
      if (start()) return;
    }
    throw new AssertionError(Files.readString(folder.resolve("log")));
  }

  /** Starts the server with the data of its last run, and returns whether it runs. */
  boolean start() throws Exception {
    Path log = folder.resolve("log");
    process = new ProcessBuilder(System.getenv("REDIS_SERVER"), "--bind", "127.0.0.1", "--port", "" + port,
        "--save", "", "--appendonly", "yes", "--appendfsync", "no",
        "--loadmodule", System.getenv("REDIS_LOCK_MODULE"))
        .directory(folder.toFile()).redirectErrorStream(true).redirectOutput(log.toFile()).start();
    eventually("the server starts", () -> !process.isAlive() || Files.readString(log).contains("Ready to accept"));
    return process.isAlive();
  }

  Object call(String command, String... args) {
    try (var connection = new Jedis("127.0.0.1", port, 30_000)) {
      return connection.sendCommand(command::getBytes, args);
    }
  }

  long waiters(String key) {
    return (Long) call("EVAL", "redis.setresp(3) return redis.call('LOCK.INFO', KEYS[1]).map.waiters", "1", key);
  }

  @Override
  public void close() {
    process.destroyForcibly().onExit().join();
  }

  static void eventually(String what, Callable<Boolean> condition) throws Exception {
    for (int attempt = 0; !condition.call(); attempt++) {
      if (attempt == 3000) throw new AssertionError("this did not happen: " + what);
      Thread.sleep(10);
    }
  }
}
