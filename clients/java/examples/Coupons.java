package examples;

import io.github.redislock.Hold;
import io.github.redislock.LockException;
import io.github.redislock.LockLostException;
import io.github.redislock.LockOptions;
import io.github.redislock.Locks;
import io.github.redislock.UnconfirmedException;
import io.lettuce.core.RedisCommandExecutionException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeoutException;

/** The recipe "Hand out coupons" of docs/RECIPES.md. */
public final class Coupons {
    private static final LockOptions OPTIONS = LockOptions.defaults().withWait(Duration.ofSeconds(60));

    private Coupons() {}

    /**
     * Returns whether the user has a coupon.
     *
     * <p>After an exception, the claim is not settled, so tell the user neither yes nor no. Calling {@code claim} again
     * later is safe, and settles it. Only a {@code HaltedException} needs a repair of the data first.
     */
    public static boolean claim(Locks locks, String user) throws InterruptedException, TimeoutException {
        for (int tries = 0; tries < 20; tries++) {
            try (Hold hold = locks.acquire("{sale}:lock", OPTIONS)) {
                // An earlier try may have run.
                if (hold.guard("SISMEMBER", "{sale}:winners", user) instanceof Long found && found == 1) return true;
                String stock = (String) hold.guard("GET", "{sale}:stock");
                if (stock == null || Long.parseLong(stock) <= 0) return false;
                hold.commit(List.of("DECR", "{sale}:stock"), List.of("SADD", "{sale}:winners", user));
                return true;
            } catch (LockException e) {
                boolean mayPass =
                        e instanceof UnconfirmedException || e instanceof LockLostException || lacksReplica(e);
                if (!mayPass) throw e;
            }
            Thread.sleep(500);
        }
        throw new TimeoutException("the claim of " + user + " is not settled: call claim again");
    }

    /** Returns whether the commit has got NOREPLICAS, or the wait has ended with it. The cause is the server's error. */
    public static boolean lacksReplica(LockException e) {
        return e.getCause() instanceof RedisCommandExecutionException reply
                && reply.getMessage().startsWith("NOREPLICAS");
    }
}
