import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;

/** The callers of a crowd, in which each lock has its own key. */
final class Crowd implements Workload {
    private final Function<String, Lock> lockOf;
    private final String key;
    private final int callers;
    private final long workNs;
    private final ExecutorService threads;
    private final AtomicLong usedKeys = new AtomicLong();

    Crowd(Function<String, Lock> lockOf, String key, int callers, long workNs) {
        this.lockOf = lockOf;
        this.key = key;
        this.callers = callers;
        this.workNs = workNs;
        this.threads = Executors.newFixedThreadPool(callers);
    }

    @Override
    public Object respond(String seconds) throws Exception {
        long end = System.nanoTime() + Workload.nanoseconds(seconds);
        Callable<Long> caller = () -> takeLocks(end);
        long count = 0;
        for (var locks : threads.invokeAll(Collections.nCopies(callers, caller))) count += locks.get();
        return count;
    }

    private long takeLocks(long end) throws InterruptedException {
        long count = 0;
        while (System.nanoTime() < end) {
            Lock lock = lockOf.apply(key + ":" + usedKeys.incrementAndGet());
            lock.lock();
            TimeUnit.NANOSECONDS.sleep(workNs);
            lock.unlock();
            count++;
        }
        return count;
    }
}
