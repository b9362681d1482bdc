package io.github.redislock;

import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** A command of {@link Hold#commit} has failed. The commands before it have run, and the later ones have not. */
public final class HaltedException extends LockException {
    private static final long serialVersionUID = 1;
    private static final Pattern NUMBER = Pattern.compile("at command (\\d{1,9})");

    HaltedException(String reply, @Nullable Throwable cause) {
        super(reply, cause);
    }

    /** {@return the number of the command that has failed, from 1} */
    public int commandNumber() {
        Matcher number = NUMBER.matcher(String.valueOf(getMessage()));
        return number.find() ? Integer.parseInt(number.group(1)) : 0;
    }
}
