package io.github.redislock;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * Lets a client of Lettuce find its one server. A client with sentinels would stay with a deposed master, so its
 * requests are refused. Lettuce does not tell whether a client has sentinels, so this class tries to ask one.
 */
final class ClientTopology implements Topology {
    /** A proxy may close the connection in place of refusing SENTINEL. */
    private static final int MAX_TRIES = 3;

    private static final String CURE = "the client has sentinels: pass their URI too, as in Locks.of(client, uri)";

    /** Is null if no further question is needed. */
    private @Nullable Sentinel sentinel;
    /** Is incomplete while a question is open. */
    private CompletableFuture<Reply> verdict = CompletableFuture.completedFuture(Reply.OK);

    private int tries;

    ClientTopology(Router router, Connection.@Nullable Opener sentinel) {
        this.sentinel = sentinel == null ? null : new Sentinel(router, sentinel);
    }

    @Override
    public void prepare(Master.Lane lane, Consumer<Reply> then) {
        then.accept(lane == Master.Lane.REQUEST ? verdict.getNow(Reply.OK) : Reply.OK);
    }

    @Override
    public void afterCheck(Consumer<Reply> then) {
        verdict.thenAccept(then);
    }

    @Override
    public String addressOf(int slot, Master.Lane lane) {
        return "";
    }

    @Override
    public boolean hasOneAddress() {
        return true;
    }

    /** Asks only after a reply, because Lettuce would log a dead server as a dead sentinel. */
    @Override
    public void onReply(int slot, String address, boolean wasMoved) {
        if (sentinel == null || !verdict.isDone()) return;
        verdict = new CompletableFuture<>();
        sentinel.send(List.of("SENTINEL", "MASTERS"), this::onAnswer);
    }

    @Override
    public void close() {
        if (sentinel != null) sentinel.close();
        sentinel = null;
    }

    /** Only a sentinel knows the subcommand, and can name it in NOPERM. */
    private void onAnswer(Reply reply) {
        if (!reply.isTimeout()) tries++;
        if (reply.isFromServer() || tries == MAX_TRIES) close();
        boolean isSentinel =
                !reply.failed() || (reply.is("NOPERM") && reply.text().contains("sentinel|masters"));
        verdict.complete(isSentinel ? new Reply(null, new ClientCheck.Refusal(CURE)) : Reply.OK);
    }
}
