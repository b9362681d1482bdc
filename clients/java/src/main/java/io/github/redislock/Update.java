package io.github.redislock;

import io.github.redislock.internal.Blocking;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * One call of `Locks.update`, in the caller's thread. It is a lock with a commit, and saves two round trips: the reads
 * travel with the request, and the commit ends the hold.
 */
final class Update {
    private final Waits waits;
    private final ThreadLocal<@Nullable ThreadHolds> threads;
    private final String key;
    private final List<List<Object>> reads;
    private final LockOptions options;

    Update(
            Waits waits,
            ThreadLocal<@Nullable ThreadHolds> threads,
            String key,
            List<? extends List<?>> reads,
            LockOptions options) {
        this.waits = waits;
        this.threads = threads;
        this.key = Waits.checked(key);
        this.reads = reads.stream().map(Update::checkedRead).toList();
        this.options = Objects.requireNonNull(options, "options");
    }

    private static List<Object> checkedRead(List<?> command) {
        if (command.isEmpty()) throw new IllegalArgumentException("a read of update is empty");
        var words = new ArrayList<Object>();
        for (Object word : command) words.add(GuardedCall.wordOf("update", word));
        if (words.getFirst() instanceof String name && Reads.has(name)) return words;
        throw new IllegalArgumentException(words.getFirst() + " is no read: let the function of update return it");
    }

    /** The `commitOptions` are the words before the commands of the commit. */
    <E extends Exception> List<@Nullable Object> run(List<Object> commitOptions, UpdateFunction<E> function)
            throws InterruptedException, E {
        Objects.requireNonNull(function, "function");
        throwIfInterrupted();
        ThreadHolds holds = Objects.requireNonNullElseGet(threads.get(), ThreadHolds::new);
        holds.requireRoom(key, options);
        Lease lease =
                waits.start(List.of(key), options, holds.enclosing(), reads).get();
        try (var hold = new Hold(waits, lease, null)) {
            List<@Nullable Object> replies = read(hold);
            throwIfInterrupted();
            hold.check();
            List<? extends List<?>> writes = applyNested(holds, hold, function, replies);
            throwIfInterrupted();
            return writes.isEmpty() ? List.of() : GuardedCall.commitLast(hold, commitOptions, writes);
        }
    }

    private List<@Nullable Object> read(Hold hold) throws InterruptedException {
        var values = new ArrayList<@Nullable Object>();
        for (CompletableFuture<Reply> outcome : hold.lease.request.reads.replies()) {
            Blocking.await(outcome, Blocking.NO_LIMIT_NS);
            Reply reply = Blocking.join(outcome);
            if (reply.failed()) break;
            values.add(reply.value());
        }
        return values.size() == reads.size() ? values : readWithToken(hold);
    }

    /** The rules of a guard decide whether a failure is an outage, a loss, or an error of the read. */
    private List<@Nullable Object> readWithToken(Hold hold) throws InterruptedException {
        var values = new ArrayList<@Nullable Object>();
        for (List<Object> words : reads) {
            Object[] arguments = words.subList(1, words.size()).toArray();
            try {
                values.add(hold.guard(words.getFirst().toString(), arguments));
            } catch (LockException e) {
                throwIfInterrupted(); // An interrupt ends the repeats of a guard, which then reports the outage.
                throw e;
            }
        }
        return values;
    }

    /** The thread's further locks and updates must find this hold, or they could wait for it for ever. */
    private <E extends Exception> List<? extends List<?>> applyNested(
            ThreadHolds holds, Hold hold, UpdateFunction<E> function, List<@Nullable Object> replies) throws E {
        hold.lease.holder = holds.holder;
        holds.updates.add(new ThreadHolds.Entry(hold, options));
        threads.set(holds);
        try {
            return Objects.requireNonNull(function.apply(replies), "the function of update has returned no list");
        } finally {
            holds.updates.removeLast();
            if (holds.isEmpty()) threads.remove();
        }
    }

    private static void throwIfInterrupted() throws InterruptedException {
        if (Thread.interrupted()) throw new InterruptedException();
    }
}
