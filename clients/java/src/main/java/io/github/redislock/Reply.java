package io.github.redislock;

import io.lettuce.core.RedisCommandExecutionException;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * The outcome of a command: a value, an error of the server, or the reason why nothing has come. Errors travel as
 * values, because no caller in the loop could catch them.
 */
record Reply(@Nullable Object value, @Nullable Throwable error, Delivery delivery) {
    static final Reply OK = new Reply(null, null);
    /** `isSilence` knows this error by its identity, so each copy of this reply must keep it. */
    static final Reply SILENCE = failure("the server does not answer");

    /** A former master can send these errors. */
    private static final Set<String> OUTDATED =
            Set.of("NOREPLICAS", "READONLY", "UNBLOCKED", "MASTERDOWN", "CLUSTERDOWN");

    /** These errors end by themselves. WRONGTYPE does so if SET NX holds the key. */
    private static final Set<String> TEMPORARY =
            Set.of("MOVED", "ASK", "LOADING", "TRYAGAIN", "BUSY", "QUARANTINE", "WRONGTYPE");

    private static final Pattern TOO_LONG =
            Pattern.compile("must be from 1 to (\\d{1,18}) \\(redislock\\.max-ttl-ms\\)");

    /** Whether a command that has failed has left this process. */
    enum Delivery {
        UNSENT,
        SENT,
        /** Sent on a connection that had been idle, so that a proxy may have forgotten it. */
        SENT_AFTER_PAUSE
    }

    Reply(@Nullable Object value, @Nullable Throwable error) {
        this(value, error, Delivery.SENT);
    }

    /** A map arrives as a list of its keys and values. */
    static Map<?, ?> fieldsOf(@Nullable Object reply) {
        if (!(reply instanceof List<?> list)) return Map.of();
        var fields = new HashMap<Object, Object>();
        for (int index = 0; index + 1 < list.size(); index += 2) fields.put(list.get(index), list.get(index + 1));
        return Collections.unmodifiableMap(fields);
    }

    static Reply failure(String text) {
        return new Reply(null, new LockException(text, null));
    }

    /** Lettuce wraps the errors that the server sends while a connection opens, such as WRONGPASS. */
    static Reply of(Throwable error) {
        if (error instanceof CancellationException) return failure("the connection has closed");
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof RedisCommandExecutionException) return new Reply(null, cause);
        }
        return new Reply(null, error);
    }

    Reply unsent() {
        return new Reply(value, error, Delivery.UNSENT);
    }

    boolean wasSent() {
        return delivery != Delivery.UNSENT;
    }

    /** Returns the integer reply, or 0. */
    long number() {
        return value instanceof Long number ? number : 0;
    }

    boolean failed() {
        return error != null;
    }

    /** Whether this is a value or an error of the server, and no failure of the connection. */
    boolean isFromServer() {
        return !failed() || isRefusal();
    }

    /** Whether the package has stopped waiting for a connection that has not failed. */
    boolean isSilence() {
        return error != null && error.equals(SILENCE.error);
    }

    /** Whether the package or the user's client has stopped waiting. Netty and Lettuce have no common type for that. */
    boolean isTimeout() {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause.getClass().getSimpleName().contains("Timeout")) return true;
        }
        return isSilence() || (!isRefusal() && text().contains("timed out"));
    }

    /** Whether the server has sent an error. */
    boolean isRefusal() {
        return error instanceof RedisCommandExecutionException;
    }

    /** Whether the server has sent an error that begins with these words. */
    boolean is(String start) {
        return isRefusal() && text().startsWith(start);
    }

    boolean isOutdated() {
        return isRefusal() && OUTDATED.contains(code());
    }

    /** A server can send these errors to a command that has run, and that waits for its replicas. */
    boolean isInterrupted() {
        return is("CLUSTERDOWN") || is("UNBLOCKED");
    }

    boolean isTemporaryRefusal() {
        return isOutdated() || (isRefusal() && TEMPORARY.contains(code()));
    }

    /** Returns the limit that the server names when it refuses a lease as too long, or else Long.MAX_VALUE. */
    long maxTtlMs() {
        if (!isRefusal()) return Long.MAX_VALUE;
        Matcher limit = TOO_LONG.matcher(text());
        return limit.find() ? Long.parseLong(limit.group(1)) : Long.MAX_VALUE;
    }

    /** Whether the versions of Lettuce and Netty do not fit this package, or each other. */
    boolean isOfWrongVersion() {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof LinkageError) return true;
        }
        return false;
    }

    /** A master replies UNBLOCKED to commands that it has applied, but cannot confirm. */
    boolean mayHaveRun() {
        if (!wasSent()) return false;
        return !isFromServer() || is("UNBLOCKED");
    }

    /** Returns the error with its first cause, because Lettuce's own message often does not say why. */
    String text() {
        if (error == null) return "";
        Throwable root = error;
        while (root.getCause() != null) root = root.getCause();
        String text = error.getMessage() == null ? error.toString() : error.getMessage();
        return error.getCause() == null ? text : text + ": " + root;
    }

    /** Turns the error into an exception of this package. */
    LockException explain(String label) {
        String text = label + ": " + text();
        if (is("ERR unknown command")) {
            String advice = "add `loadmodule /path/to/libredis_lock.so` to its redis.conf."
                    + " Tests need a real server too, because a mock of Redis cannot load a module";
            return new LockException(label + ": this server has not loaded redis-lock; " + advice, error);
        }
        if (is("WRONGTYPE")) {
            String cause = ": held by a client of another kind, or the key holds other data (WRONGTYPE)";
            return new LockTakenException(label + cause, error);
        }
        if (is("QUARANTINE")) return new QuarantineException(text, error);
        if (is("DEADLOCK")) return new DeadlockException(text, error);
        return new LockException(text, error);
    }

    /** Returns the first word of the error. */
    String code() {
        return text().split(" ", 2)[0];
    }
}
