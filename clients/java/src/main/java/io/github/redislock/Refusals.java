package io.github.redislock;

import java.util.Arrays;
import java.util.List;

/**
 * The first words of the errors with which a server refuses a write. Any other error can follow a write that has run.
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

    private static final List<String> OF_COMMANDS =
            List.of("BUSYGROUP", "BUSYKEY", "ERR", "INVALIDOBJ", "NOGROUP", "WRONGTYPE");

    private Refusals() {}

    /** Whether a guard has got the error of its own command, where a commit would get HALTED. */
    static boolean isOfCommand(Reply reply) {
        return reply.isRefusal() && OF_COMMANDS.contains(reply.code()) && !reply.is("ERR internal error");
    }

    static boolean provesNotRun(Reply reply) {
        return Arrays.stream(STARTS.split(",")).anyMatch(start -> reply.is(start.strip() + " "));
    }
}
