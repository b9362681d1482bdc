package io.github.redislock;

import org.jspecify.annotations.Nullable;

/** The commands of {@link Hold#commit} may have run, and a failover can still undo them. */
public final class UnconfirmedException extends LockException {
    private static final long serialVersionUID = 1;

    UnconfirmedException(String message, @Nullable Throwable cause) {
        super(message, cause);
    }
}
