import io.github.redislock.Locks;
import io.lettuce.core.RedisClient;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import java.util.function.ToDoubleFunction;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Compares the Java package with the locks of Redisson and Spring, all through {@link Lock}. */
public final class Bench {
    private static final int ROUNDS = 5, CLIENTS = 4, CROWD = 10_000;
    private static final long MS = 1_000_000;
    private static final long ROUND_NS = Long.parseLong(System.getenv().getOrDefault("ROUND_MS", "1500")) * MS;
    private static final int PORT = Integer.parseInt(System.getenv("PORT"));
    private static final String SERVER = "redis://127.0.0.1:" + PORT;
    private static final String CLUSTER =
            "redis://127.0.0.1:" + System.getenv("CLUSTER_PORTS").split(",")[0];
    private static final AtomicInteger HOLDERS = new AtomicInteger();

    /** One lock, as each client sees it. An array has a fixed hash code, but Spring's lock has not. */
    private record Rival(String name, Lock... clients) {
        Lock of(int thread) {
            return clients[thread % clients.length];
        }

        Rival withOneClient() {
            return new Rival(name, clients[0]);
        }
    }

    private record Trial(Rival rival, int threads, long workNs) {}

    private record Result(double turnsPerNs, double cpuNsPerTurn, double longestMs) {}

    private record Rounds(List<Map<Trial, Result>> all) {
        /** Each round runs every trial, so that a change of the machine's speed affects all of them. */
        static Rounds of(List<Trial> trials) throws InterruptedException {
            var all = new ArrayList<Map<Trial, Result>>();
            for (int round = 0; round <= ROUNDS; round++) {
                all.add(new HashMap<>());
                for (Trial trial : trials) all.get(round).put(trial, measure(trial));
            }
            return new Rounds(all.subList(1, all.size())); // The first round warms the compiler up.
        }

        double median(ToDoubleFunction<Map<Trial, Result>> figure) {
            return all.stream().mapToDouble(figure).sorted().toArray()[ROUNDS / 2];
        }

        double ratio(Trial one, Trial other, ToDoubleFunction<Result> figure) {
            return median(round -> figure.applyAsDouble(round.get(one)) / figure.applyAsDouble(round.get(other)));
        }

        double turns(Trial one, Trial other) {
            return ratio(one, other, Result::turnsPerNs);
        }

        double longestMs(Trial trial) {
            return median(round -> round.get(trial).longestMs());
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var ours = rival("redis-lock", () -> Locks.connect(SERVER).lock("bench:java:ours"));
        var rlock = rival("Redisson `RLock`", () -> redisson(false).getLock("bench:java:rlock"));
        var fair = rival("Redisson's fair lock", () -> redisson(false).getFairLock("bench:java:fair"));
        var spring = rival("Spring `RedisLockRegistry`, `SPIN_LOCK` (its default)", Bench::springLock);
        var oursInCluster = rival("", () -> Locks.connectCluster(CLUSTER).lock("bench:java:ours"));
        var rlockInCluster = rival("", () -> redisson(true).getLock("bench:java:rlock"));
        List<Rival> rivals = List.of(ours, rlock, fair, spring);
        List<Integer> sizes = List.of(1, 16, 200);

        // The common table has one client, and 1 ms of work under contention.
        Trial ourWork = new Trial(ours.withOneClient(), 16, MS), theirWork = new Trial(rlock.withOneClient(), 16, MS);
        Trial clusterWork = new Trial(oursInCluster.withOneClient(), 16, MS);
        Trial ourCluster = new Trial(oursInCluster, 16, 0), theirCluster = new Trial(rlockInCluster, 16, 0);
        var trials = new ArrayList<>(List.of(ourWork, theirWork, clusterWork, ourCluster, theirCluster));
        for (int threads : sizes) for (Rival rival : rivals) trials.add(new Trial(rival, threads, 0));
        Rounds rounds = Rounds.of(trials);

        Trial ourFree = new Trial(ours, 1, 0), theirFree = new Trial(rlock, 1, 0);
        System.out.printf(
                "| Java | %s | %.2f | %.2f | %.2f | %,.0f / %,.0f ms | %.2f |%n%n",
                rlock.name(),
                rounds.ratio(ourFree, theirFree, Result::cpuNsPerTurn),
                rounds.turns(theirFree, ourFree),
                rounds.turns(ourWork, theirWork),
                rounds.longestMs(ourWork),
                rounds.longestMs(theirWork),
                rounds.turns(clusterWork, ourWork));
        System.out.println("| Java: turns / those of `RLock`, longest wait | 1 thread | 16 threads | 200 threads |");
        System.out.println("|---|---:|---:|---:|");
        for (Rival rival : rivals) {
            System.out.printf("| %s |", rival.name());
            for (int threads : sizes) {
                Trial trial = new Trial(rival, threads, 0);
                System.out.printf(" %.2f", rounds.turns(trial, new Trial(rlock, threads, 0)));
                System.out.printf(threads == 1 ? " |" : ", %,.0f ms |", rounds.longestMs(trial));
            }
            System.out.println();
        }
        System.out.printf(
                "%nIn a cluster, 16 threads have %.2f times the turns of `RLock`.%n",
                rounds.turns(ourCluster, theirCluster));
        countRequests(ours);
        System.exit(0); // Redisson's threads would keep the JVM alive.
    }

    private static Rival rival(String name, Supplier<Lock> connect) {
        return new Rival(name, Stream.generate(connect).limit(CLIENTS).toArray(Lock[]::new));
    }

    private static RedissonClient redisson(boolean inCluster) {
        var config = new Config();
        if (inCluster) config.useClusterServers().addNodeAddress(CLUSTER);
        else config.useSingleServer().setAddress(SERVER);
        return Redisson.create(config);
    }

    private static Lock springLock() {
        var connections = new LettuceConnectionFactory("127.0.0.1", PORT);
        connections.start();
        var registry = new RedisLockRegistry(connections, "bench:java");
        registry.setRedisLockType(RedisLockRegistry.RedisLockType.SPIN_LOCK);
        return registry.obtain("spring");
    }

    /** Takes the lock once, and returns the time of the grant. */
    private static long turn(Lock lock, long workNs) {
        lock.lock();
        if (HOLDERS.incrementAndGet() != 1) throw new AssertionError("two threads hold " + lock);
        long granted = System.nanoTime();
        while (System.nanoTime() - granted < workNs) LockSupport.parkNanos(granted + workNs - System.nanoTime());
        HOLDERS.decrementAndGet();
        lock.unlock();
        return granted;
    }

    private static Result measure(Trial trial) throws InterruptedException {
        AtomicLong turns = new AtomicLong(), longestNs = new AtomicLong();
        var threads = new ArrayList<Thread>();
        long cpuBefore = cpuNs(), start = System.nanoTime();
        for (int i = 0; i < trial.threads(); i++) {
            Lock lock = trial.rival().of(i);
            threads.add(start(() -> {
                for (long asked; (asked = System.nanoTime()) - start < ROUND_NS; ) {
                    long granted = turn(lock, trial.workNs());
                    longestNs.accumulateAndGet(granted - asked, Math::max);
                    if (granted - start < ROUND_NS) turns.incrementAndGet();
                }
            }));
        }
        for (Thread thread : threads) join(thread);
        double count = turns.get();
        return new Result(count / ROUND_NS, (cpuNs() - cpuBefore) / count, (double) longestNs.get() / MS);
    }

    /** Counts from the first request on. The lock is held until all threads wait, and then each takes it once. */
    private static void countRequests(Rival ours) throws InterruptedException {
        var server = RedisClient.create(SERVER).connect().sync();
        var threads = new ArrayList<Thread>();
        String before = server.info("commandstats");
        ours.of(0).lock();
        for (int i = 0; i < CROWD; i++) {
            Lock lock = ours.of(i);
            threads.add(start(() -> turn(lock, 0)));
        }
        for (int tries = 0; threads.stream().anyMatch(thread -> thread.getState() == Thread.State.RUNNABLE); tries++) {
            if (tries == 600) throw new AssertionError("the threads do not wait");
            Thread.sleep(100);
        }
        ours.of(0).unlock();
        for (Thread thread : threads) join(thread);
        String after = server.info("commandstats");
        System.out.printf(
                "With %,d waiting threads, each lock costs %.2f `LOCK.ACQUIRE`, and %.2f commands in all.%n",
                CROWD,
                (calls(after, "lock.acquire") - calls(before, "lock.acquire")) / CROWD,
                (calls(after, "[^:]+") - calls(before, "[^:]+")) / CROWD);
    }

    private static double calls(String statistics, String command) {
        var lines = Pattern.compile("(?i)cmdstat_" + command + ":calls=(\\d+)").matcher(statistics);
        return lines.results().mapToLong(line -> Long.parseLong(line.group(1))).sum();
    }

    private static Thread start(Runnable work) {
        var thread = new Thread(null, work, "bench", 256 * 1024);
        thread.start();
        return thread;
    }

    private static void join(Thread thread) throws InterruptedException {
        thread.join(120_000);
        if (thread.isAlive()) throw new AssertionError("a thread has waited for two minutes");
    }

    private static long cpuNs() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }
}
