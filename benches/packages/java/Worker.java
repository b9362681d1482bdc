import io.github.redislock.Locks;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** The worker for Java: see ../worker. The peer is Redisson's {@code RLock}. */
public final class Worker {
    public static void main(String[] args) throws Exception {
        // The threads of the pool and of Redisson would keep the JVM alive.
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Workload workload = prepare(args);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(workload.respond(line));
        }
        System.exit(0);
    }

    private static Workload prepare(String[] args) {
        String side = args[0];
        String server = "redis://127.0.0.1:" + args[1];
        String key = args[2];
        int callers = Integer.parseInt(args[3]);
        long workNs = Workload.nanoseconds(args[4]);
        return switch (args[5]) {
            case "turns" -> new Turns(connect(side, server).apply(key), () -> {}, callers, workNs);
            case "reads" -> {
                Runnable get = redisson(server).getBucket("data")::get;
                yield new Turns(connect(side, server).apply(key), get, callers, workNs);
            }
            case "crowd" -> new Crowd(connect(side, server), key, callers, workNs);
            case "jobs" -> new Jobs(job(side, server), key, callers);
            case "held" -> {
                if (!side.equals("ours")) throw new IllegalArgumentException("Only the package keeps locks.");
                yield new Held(Locks.connect(server), key);
            }
            default -> throw new IllegalArgumentException("There is no workload '" + args[5] + "'.");
        };
    }

    private static Function<String, Lock> connect(String side, String server) {
        if (side.equals("ours")) return Locks.connect(server)::lock;
        if (!side.equals("peer")) throw new IllegalArgumentException("There is no lock '" + side + "'.");
        return redisson(server)::getLock;
    }

    private static Jobs.Job job(String side, String server) {
        if (side.equals("ours")) return Jobs.ours(Locks.connect(server));
        if (!side.equals("peer")) throw new IllegalArgumentException("There is no lock '" + side + "'.");
        return Jobs.peer(redisson(server));
    }

    private static RedissonClient redisson(String server) {
        var config = new Config();
        config.useSingleServer().setAddress(server);
        return Redisson.create(config);
    }
}
