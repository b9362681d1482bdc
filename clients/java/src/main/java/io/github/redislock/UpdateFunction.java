package io.github.redislock;

import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Decides what {@link Locks#update(String, List, UpdateFunction) an update} writes. It runs at most once, under the
 * lock, in the caller's thread.
 *
 * @param <E> the checked exception that it can throw
 */
@FunctionalInterface
public interface UpdateFunction<E extends Exception> {
    /**
     * {@return the commands to commit, or an empty list} Each is a name and its arguments, as for {@link Hold#commit}.
     *
     * @param replies one reply for each read, as from {@link Hold#guard}
     * @throws E to write nothing, and to pass the exception to the caller
     */
    List<? extends List<?>> apply(List<@Nullable Object> replies) throws E;
}
