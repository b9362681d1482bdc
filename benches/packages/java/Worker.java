import io.github.redislock.Locks;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.LockSupport;
import org.redisson.Redisson;
import org.redisson.config.Config;

/** The worker for Java: see ../worker. The peer is Redisson's {@code RLock}. */
public final class Worker {
    private static final double SECOND_NS = 1e9;

    private record Turn(long asked, long began, long ended) {
        @Override
        public String toString() {
            return "[" + asked + "e-9," + began + "e-9," + ended + "e-9]";
        }
    }

    public static void main(String[] args) throws Exception {
        // The threads of the pool and of Redisson would keep the JVM alive.
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Lock lock = connect(args[0], "redis://127.0.0.1:" + args[1], args[2]);
        int callers = Integer.parseInt(args[3]);
        long workNs = nanoseconds(args[4]);
        var threads = Executors.newFixedThreadPool(callers);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            long end = System.nanoTime() + nanoseconds(line);
            Callable<List<Turn>> caller = () -> takeTurns(lock, workNs, end);
            var turns = new ArrayList<Turn>();
            for (var group : threads.invokeAll(Collections.nCopies(callers, caller))) turns.addAll(group.get());
            System.out.println(turns);
        }
        System.exit(0);
    }

    private static Lock connect(String side, String server, String key) {
        if (side.equals("ours")) return Locks.connect(server).lock(key);
        if (!side.equals("peer")) throw new IllegalArgumentException("There is no lock '" + side + "'.");
        var config = new Config();
        config.useSingleServer().setAddress(server);
        return Redisson.create(config).getLock(key);
    }

    private static List<Turn> takeTurns(Lock lock, long workNs, long end) {
        var turns = new ArrayList<Turn>();
        for (long asked = System.nanoTime(); asked < end; asked = System.nanoTime()) {
            lock.lock();
            long began = System.nanoTime();
            long done = began + workNs;
            while (System.nanoTime() < done) LockSupport.parkNanos(done - System.nanoTime());
            turns.add(new Turn(asked, began, System.nanoTime()));
            lock.unlock();
        }
        return turns;
    }

    private static long nanoseconds(String seconds) {
        return (long) (Double.parseDouble(seconds) * SECOND_NS);
    }
}
