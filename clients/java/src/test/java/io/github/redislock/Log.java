package io.github.redislock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;

/** Keeps a copy of the log, from the first use of this class. All tests share it, so each needs texts of its own. */
public final class Log {
    private static final ByteArrayOutputStream COPY = new ByteArrayOutputStream();

    static {
        var both = new PrintStream(System.err, true, UTF_8) {
            @Override
            public void write(byte[] bytes, int start, int length) {
                COPY.write(bytes, start, length);
                super.write(bytes, start, length);
            }
        };
        System.setErr(both);
    }

    private Log() {}

    public static long count(String text) {
        return COPY.toString(UTF_8).lines().filter(line -> line.contains(text)).count();
    }
}
