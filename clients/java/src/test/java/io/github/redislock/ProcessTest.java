package io.github.redislock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

@NullUnmarked
class ProcessTest extends Scene {
    private Process start(String home, String program) throws IOException {
        Process process = new ProcessBuilder(
                        home + "/bin/java",
                        "-XX:TieredStopAtLevel=1",
                        "-XX:ActiveProcessorCount=8",
                        "-Djdk.tracePinnedThreads=short",
                        "-Djdk.virtualThreadScheduler.parallelism=1",
                        "-Djdk.virtualThreadScheduler.maxPoolSize=1",
                        "-cp",
                        System.getProperty("java.class.path"),
                        Programs.class.getName(),
                        program,
                        server.uri())
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        closeLater(process::destroyForcibly);
        return process;
    }

    @Test
    void atShutdownTheHolderHearsFirstAndTheLockOutlastsTheProcess() throws Exception {
        Process process = start(System.getProperty("java.home"), "slow-shutdown");
        assertEquals("held", process.inputReader().readLine());
        Object token = server.holder("k", "token");
        process.toHandle().destroy();
        assertEquals(
                "lock k: lost, because the JVM shuts down",
                process.inputReader().readLine());
        Server.eventually("the lease is short", () -> (Long) server.holder("k", "ttl-ms") < 10_000);
        Thread.sleep(4000);
        assertEquals(token, server.holder("k", "token"));
        process.getOutputStream().close();
        process.waitFor();
        expectFree("k");
    }

    @Test
    void theLockOfMainEndsSoonAfterTheProgram() throws Exception {
        assertEquals(0, start(System.getProperty("java.home"), "main-ends").waitFor());
        assertEquals(1, server.calls("lock.acquire"));
        expectFree("k");
    }

    @Test
    void closeEndsTheThreads() throws Exception {
        assertEquals(
                "done",
                start(System.getProperty("java.home"), "threads-end")
                        .inputReader()
                        .readLine());
    }

    /** A stopped pool of JDK 25 refuses each wait at once. That of JDK 17 does not. */
    @Test
    void aWaitStaysIdleWhenItsPoolStops() throws Exception {
        String home = System.getenv().getOrDefault("JAVA_21_HOME", System.getProperty("java.home"));
        assertEquals(
                List.of("idle", "interrupted"),
                start(home, "stopped-pool").inputReader().lines().toList());
    }

    /** JDK 21 prints each pinned thread. Later ones pin fewer threads, and 17 has no virtual threads. */
    @Test
    void virtualThreadsAreNotPinned() throws Exception {
        String home = System.getenv()
                .getOrDefault("JAVA_21_HOME", Runtime.version().feature() >= 21 ? System.getProperty("java.home") : "");
        assumeTrue(!home.isEmpty(), "set JAVA_21_HOME to a JDK with virtual threads");
        assertEquals(
                List.of("done"),
                start(home, "virtual-threads").inputReader().lines().toList());
        assertEquals("200", server.redis().get("n"));
    }

    /** This holds on each JDK, also where the test above is skipped. */
    @Test
    void theSourceHasNoMonitor() throws Exception {
        try (var files = Files.walk(Path.of("src/main"))) {
            List<Path> sources = files.filter(Files::isRegularFile).toList();
            assertTrue(sources.size() > 10);
            for (Path source : sources)
                assertFalse(Files.readString(source).contains("synchronized"), source::toString);
        }
    }
}
