package io.github.redislock;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * Chooses the master among the replies of the sentinels. It lives in the loop.
 *
 * <p>A sentinel that is cut off from the others keeps naming the old master. So the first reply is not enough. Each
 * failover raises the config-epoch, so the largest epoch marks the latest master. A silent sentinel must not delay each
 * survey, and one lost reply must not lead back to the old master.
 *
 * <p>The view of a sentinel is in one of four states:
 *
 * <ul>
 *   <li>Missing: the sentinel has not named a master yet. `expiry` is -NEVER.
 *   <li>Current: its latest question has a reply. `expiry` is NEVER.
 *   <li>Standing: a later question is open or has failed. The first such question sets `expiry` to STANDS_TIME_MS
 *       ahead, and further questions do not move it.
 *   <li>Expired: `expiry` has passed before the survey began. The view no longer counts.
 * </ul>
 *
 * <p>A reply that names a master makes the view current, even if its survey has ended. A survey has three steps:
 *
 * <ul>
 *   <li>It asks each sentinel that has no open question. It awaits the first address, also from a question of an
 *       earlier survey. It fails if all open questions fail.
 *   <li>It awaits its other questions for OTHERS_TIME_MS. A question that ends later sets `isSlow`, so this step does
 *       not await that sentinel's next one.
 *   <li>It chooses among the current and standing views. The largest epoch wins, then a master that is not down, then
 *       a reply during this survey, then the last winner. If one of these epochs is UNKNOWN, the first rule is skipped.
 * </ul>
 *
 * <p>Invariants:
 *
 * <ul>
 *   <li>A sentinel has at most one open question.
 *   <li>`choose` runs only after `hasAddress` is set, so it has at least one candidate. An older view can still win.
 *   <li>Views expire by questions without a reply, not by age. So a time without locks expires no current view.
 * </ul>
 */
final class Epochs {
    /** After the first reply, a lookup awaits the others for this long. A later reply counts in the next lookup. */
    private static final int OTHERS_TIME_MS = 250;
    /**
     * A view counts for this long after its sentinel has stopped answering. There is a limit, because an operator can
     * reset the epochs.
     */
    private static final int STANDS_TIME_MS = 10_000;
    /** Stands for a number that a sentinel does not tell. */
    private static final long UNKNOWN = -1;

    /** What one sentinel has said, and its open question. */
    private static final class View {
        final Sentinel sentinel;
        String master = "";
        long epoch;
        /** A sentinel that cannot resolve the new master's name has the new epoch, but keeps the old address. */
        boolean isMasterDown;

        double repliedAt = -Loop.NEVER;
        /** Is NEVER after a reply, until a question has none. */
        double expiry = -Loop.NEVER;

        /** The sentinel gets no further question while one is open. */
        boolean isAsked;
        /** When the lookup stops waiting for the open question. */
        double due;
        /** Whether the last question has ended after that time. No lookup then awaits the next. */
        boolean isSlow;

        View(Sentinel sentinel) {
            this.sentinel = sentinel;
        }
    }

    private final Router router;
    private final String name;
    /** The last winner comes first. It also wins among equal epochs, because the others may lag behind it. */
    private final List<View> views = new ArrayList<>();

    private @Nullable Survey survey;

    Epochs(Router router, String name, List<Connection.Opener> openers) {
        this.router = router;
        this.name = name;
        for (Connection.Opener opener : openers) views.add(new View(new Sentinel(router, opener)));
    }

    /** Calls `then` once, with the address of the master or an error. Only one survey may run at a time. */
    void survey(Consumer<Reply> then) {
        var next = new Survey(then);
        survey = next;
        next.asked.forEach(this::ask);
    }

    void close() {
        for (View view : views) view.sentinel.close();
    }

    /** The epoch comes first, so that no old address gets a new epoch. The address in SENTINEL MASTER changes later. */
    private void ask(View view) {
        view.isAsked = true;
        view.due = Loop.NEVER;
        view.expiry = Math.min(view.expiry, Loop.now() + STANDS_TIME_MS);
        view.sentinel.send(List.of("SENTINEL", "MASTER", name), fields -> {
            if (!fields.isFromServer() || !fields.wasSent()) onEnd(view, fields, fields);
            else view.sentinel.askForMaster(name, address -> onEnd(view, fields, address));
        });
    }

    private void onEnd(View view, Reply fields, Reply address) {
        view.isAsked = false;
        view.isSlow = Loop.now() > view.due;
        if (address.value() instanceof String master) {
            view.master = master;
            Map<?, ?> known = Reply.fieldsOf(fields.value());
            view.epoch = numberOf(known.get("config-epoch"));
            view.isMasterDown = known.get("flags") instanceof String flags && flags.contains("s_down");
            view.repliedAt = Loop.now();
            view.expiry = Loop.NEVER;
        }
        if (survey != null) survey.onEnd(address);
    }

    private static long numberOf(@Nullable Object number) {
        return number instanceof String digits && digits.matches("\\d{1,18}") ? Long.parseLong(digits) : UNKNOWN;
    }

    /** One lookup, from its questions to its choice. */
    private final class Survey {
        final List<View> asked = views.stream().filter(view -> !view.isAsked).toList();

        private final Consumer<Reply> then;
        private final double begun = Loop.now();
        private final Loop.ReplyTimer others = router.loop.new ReplyTimer(this::choose);
        private boolean hasAddress;
        /** A timeout stays, because it shows that the addresses may be right. */
        private Reply failure = Reply.OK;

        Survey(Consumer<Reply> then) {
            this.then = then;
        }

        void onEnd(Reply reply) {
            if (reply.failed()) {
                if (!failure.isTimeout()) failure = reply;
            } else if (!hasAddress) {
                hasAddress = true;
                double due = Loop.now() + OTHERS_TIME_MS;
                for (View view : asked) view.due = due;
                others.set(due);
            }
            if (hasAddress && asked.stream().allMatch(view -> !view.isAsked || view.isSlow)) choose();
            else if (views.stream().noneMatch(view -> view.isAsked)) finish(failure);
        }

        /** If one sentinel does not tell its epoch, none counts. */
        private void choose() {
            List<View> candidates =
                    views.stream().filter(view -> begun < view.expiry).toList();
            boolean haveEpochs = candidates.stream().noneMatch(view -> view.epoch == UNKNOWN);
            Comparator<View> byEpoch = Comparator.comparingLong(view -> haveEpochs ? view.epoch : 0);
            Comparator<View> byHealth = byEpoch.thenComparing(view -> !view.isMasterDown);
            View winner = Collections.max(candidates, byHealth.thenComparing(view -> view.repliedAt >= begun));
            Collections.rotate(views, -views.indexOf(winner));
            finish(new Reply(winner.master, null));
        }

        private void finish(Reply reply) {
            survey = null;
            others.set(Loop.NEVER);
            then.accept(reply);
        }
    }
}
