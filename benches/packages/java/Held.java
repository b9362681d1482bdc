import io.github.redislock.Hold;
import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/** One caller that keeps many locks. */
final class Held implements Workload {
    private static final LockOptions OPTIONS = LockOptions.defaults().withTtl(Duration.ofSeconds(30));

    private final Locks locks;
    private final String key;
    private final List<Hold> holds = new ArrayList<>();

    Held(Locks locks, String key) {
        this.locks = locks;
        this.key = key;
    }

    @Override
    public Object respond(String line) throws InterruptedException {
        int count = Integer.parseInt(line);
        while (holds.size() < count) holds.add(locks.acquire(key + ":" + holds.size(), OPTIONS));
        return holds.stream().filter(Hold::isHeld).count();
    }
}
