package io.github.redislock;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The reads of an update, which follow each try of its request in the same write. It changes only in the loop. */
final class EarlyReads {
    private List<List<Object>> commands;
    private List<CompletableFuture<Reply>> replies = List.of();

    EarlyReads(List<List<Object>> commands) {
        this.commands = commands;
    }

    /** Returns the guards for a try that a socket takes now. They replace those of the try before. */
    List<Connection.Follower> follow(String key, Owner owner) {
        var followers = new ArrayList<Connection.Follower>();
        replies = new ArrayList<>();
        for (List<Object> command : commands) {
            var words = new ArrayList<Object>(List.of("LOCK.GUARD", key, "OWNER", owner.name));
            words.addAll(command);
            var outcome = new CompletableFuture<Reply>();
            replies.add(outcome);
            followers.add(new Connection.Follower(words, reply -> {
                stopIfUnanswered(reply);
                outcome.complete(reply);
            }));
        }
        return followers;
    }

    /** Later tries go without reads, because a huge or slow read could break each of them. */
    void stopIfUnanswered(Reply reply) {
        if (reply.wasSent() && !reply.isFromServer()) commands = List.of();
    }

    /** Returns the replies behind the latest try, if it had reads. After the grant, that is the try with the token. */
    List<CompletableFuture<Reply>> replies() {
        return replies;
    }
}
