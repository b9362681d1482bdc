package io.github.redislock;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.CommandOutput;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Deque;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Reads a reply of any shape. A map becomes a list of its keys and values, as in RESP2. Lettuce's own ObjectOutput reads
 * a single value only since version 7.8.
 */
final class Output extends CommandOutput<String, String, Object> {
    /** The lists that still get elements, with the innermost first. */
    private final Deque<List<@Nullable Object>> open = new ArrayDeque<>();

    /** Whether a string that is not UTF-8 becomes a byte array, instead of a text with replacement characters. */
    private final boolean keepsBytes;

    Output(boolean keepsBytes) {
        super(StringCodec.UTF8, null);
        this.keepsBytes = keepsBytes;
    }

    @Override
    public void set(@Nullable ByteBuffer bytes) {
        add(bytes == null ? null : decode(bytes));
    }

    @Override
    public void set(long number) {
        add(number);
    }

    @Override
    public void set(double number) {
        add(number);
    }

    @Override
    public void set(boolean truth) {
        add(truth ? 1L : 0L);
    }

    @Override
    public void multi(int count) {
        List<@Nullable Object> list = new ArrayList<>();
        add(count < 0 ? null : list);
        open.push(list);
    }

    /** Lettuce calls this after each element, with the number of lists that are still open. */
    @Override
    public void complete(int depth) {
        while (open.size() > depth) open.pop();
    }

    private Object decode(ByteBuffer buffer) {
        byte[] bytes = new byte[buffer.remaining()];
        buffer.get(bytes);
        String text = new String(bytes, UTF_8);
        return keepsBytes && !Arrays.equals(text.getBytes(UTF_8), bytes) ? bytes : text;
    }

    @SuppressWarnings("NullAway") // Lettuce has no annotations, and allows null.
    private void add(@Nullable Object value) {
        if (open.isEmpty()) output = value;
        else open.getFirst().add(value);
    }
}
