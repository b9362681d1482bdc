package examples;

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
            try {
                return tryClaim(locks, user);
            } catch (LockException e) {
                boolean mayPass =
                        e instanceof UnconfirmedException || e instanceof LockLostException || lacksReplica(e);
                if (!mayPass) throw e;
            }
            Thread.sleep(500);
        }
        throw new TimeoutException("the claim of " + user + " is not settled: call claim again");
    }

    private static boolean tryClaim(Locks locks, String user) throws InterruptedException {
        List<String> hasWon = List.of("SISMEMBER", "{sale}:winners", user);
        List<List<String>> reads = List.of(hasWon, List.of("GET", "{sale}:stock"));
        List<Object> replies = locks.update("{sale}:lock", reads, OPTIONS, read -> {
            // An earlier try may have run. A commit of a read confirms what that try has written.
            if (read.get(0).equals(1L)) return List.of(hasWon);
            String stock = (String) read.get(1);
            if (stock == null || Long.parseLong(stock) <= 0) return List.of();
            return List.of(List.of("DECR", "{sale}:stock"), List.of("SADD", "{sale}:winners", user));
        });
        return !replies.isEmpty();
    }

    /** Returns whether the commit has got NOREPLICAS, or the wait has ended with it. The cause is the server's error. */
    public static boolean lacksReplica(LockException e) {
        return e.getCause() instanceof RedisCommandExecutionException reply
                && reply.getMessage().startsWith("NOREPLICAS");
    }
}
