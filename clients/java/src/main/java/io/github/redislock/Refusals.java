package io.github.redislock;

import java.util.Arrays;

/**
 * The first words of the errors with which a server refuses a commit. Any other error can follow a commit that has run.
 * Even ERR proves nothing, because proxies send it for a lost reply.
 */
final class Refusals {
    private static final String STARTS = """
            ASK, BUSY, CROSSSLOT, DENIED, LOADING, MASTERDOWN, MISCONF, MOVED, NOAUTH, NOPERM, NOREPLICAS, OOM,
            QUARANTINE, READONLY, REDIRECT, STALE, TRYAGAIN, WRONGPASS, WRONGTYPE, ERR Can't execute,
            ERR LOCK.COMMIT has run nothing:, ERR max number of clients, ERR Protocol error:,
            ERR redislock grants no locks, ERR REPLICAS, ERR token must be, ERR unknown command,
            ERR value is not an integer, ERR wrong number of arguments
            """;

    private Refusals() {}

    static boolean provesNotRun(Reply reply) {
        return Arrays.stream(STARTS.split(",")).anyMatch(start -> reply.is(start.strip() + " "));
    }
}
