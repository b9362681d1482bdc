package io.github.redislock;

import java.util.List;
import java.util.regex.Pattern;

/**
 * Whether a master's replies can wait for a replica. Such a reply holds up all commands on its connection. It lives in
 * the loop.
 */
final class Confirmation {
    /** An operator can change the setting while the server runs, so an answer holds only for this long. */
    private static final int MAX_INFO_AGE_MS = 60_000;
    /** The pause after a question without a reply. */
    private static final int INFO_PAUSE_MS = 3000;
    /** A backlog needs a fresh answer, because a replica can fail at any time. */
    private static final int MAX_INFO_AGE_IN_BACKLOG_MS = 3000;

    private static final Connection.Operation QUESTION = Connection.command(List.of("INFO", "redislock"));
    private static final Pattern ON =
            Pattern.compile("^redislock_(one_holder:(?!off\\b)|counted_replicas:[1-9])", Pattern.MULTILINE);
    private static final String ONE_REPLICA = "redislock_one_holder:only one replica";

    private boolean isOn;
    private boolean lacksReplica;
    private double dueAt;
    private double dueInBacklogAt = Loop.NEVER;

    boolean isOn() {
        return isOn;
    }

    /** Whether the master confirms grants with only one replica. It then withholds the replies to releases too. */
    boolean lacksReplica() {
        return lacksReplica;
    }

    /** Call this only when commands meet on the connection. A single caller gains nothing from the answer. */
    void askIfDue(Connection connection, boolean isBacklog) {
        boolean isDue = Loop.now() >= dueAt || (isBacklog && Loop.now() >= dueInBacklogAt);
        if (!connection.hasOpened() || !isDue) return;
        dueAt = Loop.now() + MAX_INFO_AGE_MS;
        dueInBacklogAt = Loop.NEVER;
        connection.sendUncounted(QUESTION, this::onReply);
    }

    private void onReply(Reply reply) {
        if (!reply.failed()) {
            String info = String.valueOf(reply.value());
            isOn = ON.matcher(info).find();
            lacksReplica = info.contains(ONE_REPLICA);
            if (isOn) dueInBacklogAt = Loop.now() + MAX_INFO_AGE_IN_BACKLOG_MS;
        } else if (reply.is("NOPERM")) {
            // Each denial would be one more entry in the server's ACL log.
            dueAt = Loop.NEVER;
        } else if (!reply.isRefusal()) {
            dueAt = Loop.now() + INFO_PAUSE_MS;
        }
    }
}
