package io.github.redislock;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.NullUnmarked;

/** Stands between the package and a server, and loses what a test chooses. */
@NullUnmarked
public final class Proxy implements AutoCloseable {
    /** The next command with this text reaches the server, and the connection closes in place of its reply. */
    final AtomicReference<String> losesReplyTo = new AtomicReference<>();

    /** The next command with this text reaches the server, and its connection then gives no more replies. */
    final AtomicReference<String> fallsSilentAt = new AtomicReference<>();

    /** The next command with this text, and all behind it, reach the server 1.5 s late. */
    public final AtomicReference<String> delays = new AtomicReference<>();

    /** Runs once, before the next commit reaches the server. */
    final AtomicReference<Runnable> beforeCommit = new AtomicReference<>();

    /** Each new connection forwards nothing for this long. */
    volatile int openingMs;

    /** The server's data is delayed by this time for each 64 KiB or less. */
    volatile int delayMs;

    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
    private final List<Socket> sockets = new CopyOnWriteArrayList<>();
    private volatile boolean isDown;

    private interface Job {
        void run() throws IOException;
    }

    public Proxy(int port) throws IOException {
        start(() -> {
            while (true) connect(listener.accept(), new Socket(InetAddress.getLoopbackAddress(), port));
        });
    }

    public String uri() {
        return "redis://127.0.0.1:" + listener.getLocalPort();
    }

    /** Drops all further data, as a firewall does. */
    void goDown() {
        isDown = true;
    }

    @Override
    public void close() throws IOException {
        listener.close();
        for (Socket socket : sockets) socket.close();
    }

    private void connect(Socket client, Socket server) {
        sockets.addAll(List.of(client, server));
        var isSilent = new AtomicBoolean();
        var isDoomed = new AtomicBoolean();
        start(() -> {
            Loop.await(new CompletableFuture<>(), openingMs);
            byte[] buffer = new byte[65536];
            for (int size; (size = client.getInputStream().read(buffer)) > 0; ) {
                String text = losesReplyTo.get();
                if (text != null && new String(buffer, 0, size, ISO_8859_1).contains(text)) {
                    isDoomed.set(losesReplyTo.compareAndSet(text, null));
                }
                if (beforeCommit.get() != null && new String(buffer, 0, size, ISO_8859_1).contains("LOCK.COMMIT")) {
                    beforeCommit.getAndSet(null).run();
                }
                String slow = delays.get();
                boolean isSlow = slow != null && new String(buffer, 0, size, ISO_8859_1).contains(slow);
                if (isSlow && delays.compareAndSet(slow, null)) Loop.await(new CompletableFuture<>(), 1500);
                boolean forwards = !isDown && !isSilent.get();
                String last = fallsSilentAt.get();
                if (last != null && new String(buffer, 0, size, ISO_8859_1).contains(last)) {
                    isSilent.set(fallsSilentAt.compareAndSet(last, null));
                }
                if (forwards) server.getOutputStream().write(buffer, 0, size);
            }
            server.close();
        });
        start(() -> {
            byte[] buffer = new byte[65536];
            for (int size; (size = server.getInputStream().read(buffer)) > 0 && !isDoomed.get(); ) {
                Loop.await(new CompletableFuture<>(), delayMs);
                if (!isDown && !isSilent.get()) client.getOutputStream().write(buffer, 0, size);
            }
            client.close();
        });
    }

    @SuppressWarnings("EmptyCatch")
    private static void start(Job job) {
        var thread = new Thread(() -> {
            try {
                job.run();
            } catch (IOException closed) {
                // The test has ended, or the package has closed the connection.
            }
        });
        thread.setDaemon(true);
        thread.start();
    }
}
