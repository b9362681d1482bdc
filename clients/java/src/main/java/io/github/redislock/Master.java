package io.github.redislock;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.DoubleSupplier;

/** The package's connections to one master. Outside a cluster, each new connection looks for the current master. */
final class Master implements Line.Events {
    /** A line with this many unanswered commands has a queue. */
    private static final int QUEUE_LENGTH = 8;

    private static final int MAX_LINES = 8;
    /** A younger connection is not replaced, so that a lasting error causes no flood of connections. */
    private static final int YOUNG_MS = 250;

    /** Chooses the connection of a command. */
    enum Lane {
        /** Waits for a replica if grants are confirmed. */
        REQUEST,
        /** Must not wait behind requests. */
        EXTENSION,
        /** Gets the line of requests that keeps a short queue. */
        OTHER
    }

    final String address;
    final Notices notices;
    /** Whether another server may have taken over. */
    boolean isSuspect;

    private final Driver driver;
    private final Loop loop;
    /** How long a connection may take to open. */
    private final DoubleSupplier patienceMs;

    private final List<Line> requests = new ArrayList<>();
    private final List<Line> extensions = new ArrayList<>();

    Master(String address, Loop loop, Driver driver, Audience audience, DoubleSupplier patienceMs) {
        this.address = address;
        this.driver = driver;
        this.loop = loop;
        this.patienceMs = patienceMs;
        this.notices = new Notices(address, loop, audience, () -> open(true));
    }

    void send(List<?> words, boolean asking, Lane lane, Consumer<Answer> then) {
        send(
                lane == Lane.OTHER ? first(requests) : choose(lane == Lane.REQUEST ? requests : extensions),
                words,
                asking,
                then);
    }

    /** Opens what a hold or a wait needs next. A short lease leaves no time to connect for its first extension. */
    void prepare() {
        notices.listen();
        first(extensions);
    }

    void close(Answer reason) {
        notices.stop();
        for (Line line : lines()) line.close(reason);
    }

    @Override
    public void onIdle(Line line) {
        if (requests.indexOf(line) > 0 || extensions.indexOf(line) > 0) line.retire();
    }

    @Override
    public void onEnd(Line line, boolean hasFailed) {
        isSuspect |= hasFailed;
        if (!requests.remove(line) && !extensions.remove(line)) notices.onEnd(line);
        else if (hasFailed && line.hasOpened()) notices.renew();
    }

    private void send(Line line, List<?> words, boolean asking, Consumer<Answer> then) {
        if (asking) line.send(Line.command(List.of("ASKING")), answer -> {});
        line.send(Line.command(words), answer -> {
            // The server may refuse further connections. A command that was never sent can use one that is open.
            if (!answer.wasSent() && !requests.isEmpty() && requests.get(0).hasOpened()) {
                send(requests.get(0), words, asking, then);
                return;
            }
            if (!answer.failed()) isSuspect = false;
            else if (answer.isOutdated()) onOutdated();
            then.accept(answer);
        });
    }

    /** Replaces the connections, because they may lead to a former master. */
    private void onOutdated() {
        isSuspect = true;
        if (driver.isCluster()) return;
        for (Line line : lines()) if (Loop.now() - line.since >= YOUNG_MS) line.retire();
    }

    private List<Line> lines() {
        var lines = new ArrayList<>(requests);
        lines.addAll(extensions);
        if (notices.line != null) lines.add(notices.line);
        return lines;
    }

    private Line first(List<Line> pool) {
        if (pool.isEmpty()) pool.add(open(false));
        return pool.get(0);
    }

    /** A pool has one line, unless commands queue up. */
    private Line choose(List<Line> pool) {
        for (Line line : pool) if (line.backlog() < QUEUE_LENGTH) return line;
        if (pool.size() < MAX_LINES) pool.add(open(false));
        return Collections.min(
                pool.subList(Math.min(1, pool.size() - 1), pool.size()), Comparator.comparingInt(Line::backlog));
    }

    private Line open(boolean subscribes) {
        return new Line(loop, driver, address, subscribes, patienceMs.getAsDouble(), this);
    }
}
