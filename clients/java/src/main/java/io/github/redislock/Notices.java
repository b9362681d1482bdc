package io.github.redislock;

import io.lettuce.core.cluster.SlotHash;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** The one subscription on which a master reports grants and losses. */
final class Notices {
    private static final int RECONNECT_MS = 50;
    /** A new subscription drops the shard channels if about this many are unused. */
    private static final int SPARE_CHANNELS = 256;

    /** For each slot, a number whose digits are in that slot. Not every key can be a hash tag. */
    private static final class Tags {
        static final int[] OF_SLOT = new int[SlotHash.SLOT_COUNT];

        static {
            for (int tag = 1, missing = OF_SLOT.length; missing > 0; tag++) {
                int slot = SlotHash.getSlot(Integer.toString(tag));
                if (OF_SLOT[slot] == 0) missing--;
                OF_SLOT[slot] = tag;
            }
        }

        private Tags() {}
    }

    @Nullable
    Line line;

    private final String address;
    private final Loop loop;
    private final Audience audience;
    private final Supplier<Line> open;
    private final Loop.Timer retry;
    private final String channel = Owner.uniqueName("grants");
    /** The slots with a shard channel, and whether the server has confirmed it. */
    private final Map<Integer, Boolean> slots = new HashMap<>();

    private boolean isListening;
    private boolean isStopped;

    Notices(String address, Loop loop, Audience audience, Supplier<Line> open) {
        this.address = address;
        this.loop = loop;
        this.audience = audience;
        this.open = open;
        this.retry = loop.new Timer(() -> {
            if (!audience.at(address, -1).isEmpty()) listen();
        });
    }

    /** In a cluster, grants need a channel in the slot of their keys. */
    String channelOf(int slot) {
        return slot < 0 ? channel : "{" + Tags.OF_SLOT[slot] + "}:" + channel;
    }

    void listen() {
        if (line != null || isStopped || audience.lacksChannels) return;
        Line opened = open.get();
        line = opened;
        Line.Request subscribe = connection -> {
            var subscriber = (StatefulRedisPubSubConnection<String, String>) connection;
            subscriber.addListener(new Messages(opened));
            return subscriber.async().subscribe(channel);
        };
        opened.send(subscribe, answer -> {
            audience.lacksChannels |= opened.hasOpened() && isForbidden(answer);
            if (answer.failed()) opened.retire();
            if (!opened.equals(line)) return;
            isListening = true;
            wake(-1);
        });
    }

    /** Whether a waiter need not poll. Subscribes to the channel of its slot if that is missing. */
    boolean hearsGrants(int slot) {
        if (line == null || !isListening || audience.lacksChannels) return false;
        if (slot >= 0 && !slots.containsKey(slot) && !audience.lacksShardChannels) listenToSlot(line, slot);
        return slot < 0 || slots.getOrDefault(slot, false);
    }

    /** Replaces the subscription, because it may be dead too. */
    void renew() {
        if (line != null) line.retire();
    }

    void stop() {
        isStopped = true;
    }

    void onEnd(Line ended) {
        if (!ended.equals(line)) return;
        if (isListening) loop.run(() -> wake(-1)); // The master may have gone, or a slot may have moved.
        line = null;
        isListening = false;
        slots.clear();
        retry.set(Loop.now() + RECONNECT_MS);
    }

    private static boolean isForbidden(Answer answer) {
        return answer.is("NOPERM") || answer.is("ERR unknown command");
    }

    private void listenToSlot(Line opened, int slot) {
        if (slots.size() > SPARE_CHANNELS + 2 * audience.size()) {
            opened.retire();
            return;
        }
        slots.put(slot, false);
        Line.Request subscribe = connection -> ((StatefulRedisPubSubConnection<String, String>) connection)
                .async()
                .ssubscribe(channelOf(slot));
        opened.send(subscribe, answer -> {
            if (isForbidden(answer)) audience.lacksShardChannels = true;
            else if (answer.failed()) opened.retire();
            else if (opened.equals(line)) {
                slots.put(slot, true);
                wake(slot);
            }
        });
    }

    /** Wakes those who may have missed a message. */
    private void wake(int slot) {
        for (Audience.Listener listener : audience.at(address, slot)) listener.wake();
    }

    private final class Messages extends RedisPubSubAdapter<String, String> {
        private final Line from;

        Messages(Line from) {
            this.from = from;
        }

        @Override
        public void message(String channel, String owner) {
            loop.run(() -> audience.wake(owner));
        }

        @Override
        public void smessage(String channel, String owner) {
            message(channel, owner);
        }

        /** The slot has moved. */
        @Override
        public void sunsubscribed(String channel, long count) {
            loop.run(from::retire);
        }
    }
}
