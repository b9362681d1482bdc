package io.github.redislock;

import java.util.function.Consumer;

/** Knows where the masters are: behind one address, behind sentinels, or in a cluster. It lives in the loop. */
interface Topology {
    /** Calls back when {@link #addressOf} is fit for a command in this lane, or with the reason why it is not. */
    void prepare(Master.Lane lane, Consumer<Reply> then);

    /** Calls back with the refusal of the user's client, or with OK, when no check of that client is under way. */
    default void afterCheck(Consumer<Reply> then) {
        then.accept(Reply.OK);
    }

    /** Returns where a command goes first. The address is empty if the client of Lettuce chooses it. */
    String addressOf(int slot, Master.Lane lane);

    /** Returns where a command goes if this server cannot be reached. That can be the same address. */
    default String alternativeTo(String address, int slot, Master.Lane lane) {
        return addressOf(slot, lane);
    }

    /** A master has replied to a command for this slot, possibly after a redirection. */
    default void onReply(int slot, String address, boolean wasMoved) {}

    /** Whether the package cannot see a change of master. */
    default boolean hasOneAddress() {
        return false;
    }

    default void onRedirection() {}

    /** A command has failed in a way that suggests another master. Many commands report the same trouble. */
    default void onTrouble() {}

    void close();
}
