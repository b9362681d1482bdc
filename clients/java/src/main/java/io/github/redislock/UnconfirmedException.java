package io.github.redislock;

import org.jspecify.annotations.Nullable;

/** A commit or a guarded write may have run, and a failover can still undo it. */
public final class UnconfirmedException extends LockException {
    private static final long serialVersionUID = 1;

    UnconfirmedException(String message, @Nullable Throwable cause) {
        super(message, cause);
    }
}
