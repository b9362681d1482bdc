package io.github.redislock;

import java.util.List;
import java.util.regex.Pattern;

/**
 * Whether a master confirms grants. A reply that it withholds then holds up all commands on its connection. It lives in
 * the loop.
 */
final class Confirmation {
    /** An operator can change the setting while the server runs, so an answer holds only for this long. */
    private static final int VALID_MS = 60_000;
    /** The pause after a question without a reply. */
    private static final int RETRY_MS = 3000;

    private static final Connection.Operation QUESTION = Connection.command(List.of("INFO", "redislock"));
    private static final Pattern ON = Pattern.compile("^redislock_one_holder:(?!off\\b)", Pattern.MULTILINE);

    private boolean isOn;
    private double dueAt;

    boolean isOn() {
        return isOn;
    }

    /** Call this only when commands meet on the connection. A single caller gains nothing from the answer. */
    void askIfDue(Connection connection) {
        if (!connection.hasOpened() || Loop.now() < dueAt) return;
        dueAt = Loop.now() + VALID_MS;
        connection.sendUncounted(QUESTION, this::onReply);
    }

    private void onReply(Reply reply) {
        if (!reply.failed()) isOn = ON.matcher(String.valueOf(reply.value())).find();
        // Each denial would be one more entry in the server's ACL log.
        else if (reply.is("NOPERM")) dueAt = Loop.NEVER;
        else if (!reply.isRefusal()) dueAt = Loop.now() + RETRY_MS;
    }
}
