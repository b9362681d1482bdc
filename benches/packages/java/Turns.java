import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.LockSupport;

/** Callers that take turns with one lock. */
final class Turns implements Workload {
    private record Turn(long asked, long began, long ended) {
        @Override
        public String toString() {
            return "[" + asked + "e-9," + began + "e-9," + ended + "e-9]";
        }
    }

    private final Lock lock;
    private final Runnable command;
    private final int callers;
    private final long workNs;
    private final ExecutorService threads;

    /** Each hold begins with {@code command}. */
    Turns(Lock lock, Runnable command, int callers, long workNs) {
        this.lock = lock;
        this.command = command;
        this.callers = callers;
        this.workNs = workNs;
        this.threads = Executors.newFixedThreadPool(callers);
    }

    @Override
    public Object respond(String seconds) throws Exception {
        long end = System.nanoTime() + Workload.nanoseconds(seconds);
        Callable<List<Turn>> caller = () -> takeTurns(end);
        var turns = new ArrayList<Turn>();
        for (var group : threads.invokeAll(Collections.nCopies(callers, caller))) turns.addAll(group.get());
        return turns;
    }

    private List<Turn> takeTurns(long end) {
        var turns = new ArrayList<Turn>();
        for (long asked = System.nanoTime(); asked < end; asked = System.nanoTime()) {
            lock.lock();
            command.run();
            long began = System.nanoTime();
            long done = began + workNs;
            while (System.nanoTime() < done) LockSupport.parkNanos(done - System.nanoTime());
            turns.add(new Turn(asked, began, System.nanoTime()));
            lock.unlock();
        }
        return turns;
    }
}
