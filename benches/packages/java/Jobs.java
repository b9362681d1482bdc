import io.github.redislock.Locks;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import org.redisson.api.RBucket;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.codec.StringCodec;

/** Callers that each repeat one job: lock a key, read its counter, write the next number, and unlock. */
final class Jobs implements Workload {
    interface Job {
        void run(String key) throws InterruptedException;
    }

    private final Job job;
    private final List<String> keys;
    private final ExecutorService threads;

    /** In the key, {@code #} stands for the number of the caller. */
    Jobs(Job job, String key, int callers) {
        this.job = job;
        this.keys = IntStream.range(0, callers)
                .mapToObj(caller -> key.replace("#", Integer.toString(caller)))
                .toList();
        this.threads = Executors.newFixedThreadPool(callers);
    }

    static Job ours(Locks locks) {
        return key -> {
            String counter = key + ":count";
            locks.update(
                    key,
                    List.of(List.of("GET", counter)),
                    replies -> List.of(List.of("SET", counter, next((String) replies.getFirst()))));
        };
    }

    static Job peer(RedissonClient redisson) {
        return key -> {
            RBucket<String> counter = redisson.getBucket(key + ":count", StringCodec.INSTANCE);
            RLock lock = redisson.getLock(key);
            lock.lock();
            try {
                counter.set(next(counter.get()));
            } finally {
                lock.unlock();
            }
        };
    }

    private static String next(String count) {
        return Long.toString(count == null ? 1 : Long.parseLong(count) + 1);
    }

    @Override
    public Object respond(String seconds) throws Exception {
        long end = System.nanoTime() + Workload.nanoseconds(seconds);
        List<Callable<Long>> callers =
                keys.stream().<Callable<Long>>map(key -> () -> repeat(key, end)).toList();
        long count = 0;
        for (var jobs : threads.invokeAll(callers)) count += jobs.get();
        return count;
    }

    private long repeat(String key, long end) throws InterruptedException {
        long count = 0;
        while (System.nanoTime() < end) {
            job.run(key);
            count++;
        }
        return count;
    }
}
