package io.github.redislock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.Test;

@NullUnmarked
class ProcessTest extends Scene {
    private Process start(String program) throws IOException {
        Process process = new ProcessBuilder(
                        System.getProperty("java.home") + "/bin/java",
                        "-XX:TieredStopAtLevel=1",
                        "-XX:ActiveProcessorCount=8",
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
        Process process = start("slow-shutdown");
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
        assertEquals(0, start("main-ends").waitFor());
        assertEquals(1, server.calls("lock.acquire"));
        expectFree("k");
    }

    @Test
    void closeEndsTheThreads() throws Exception {
        assertEquals("done", start("threads-end").inputReader().readLine());
    }

    /** A stopped pool refuses each wait at once. */
    @Test
    void aWaitStaysIdleWhenItsPoolStops() throws Exception {
        assertEquals(
                List.of("idle", "interrupted"),
                start("stopped-pool").inputReader().lines().toList());
    }

    /** The program prints each wait that has pinned its thread. It plants one as a control. */
    @Test
    void virtualThreadsAreNotPinned() throws Exception {
        assertEquals(
                List.of("pinned: control", "done"),
                start("virtual-threads").inputReader().lines().toList());
        assertEquals("200", server.redis().get("n"));
    }

    /** A virtual thread that holds a monitor and gets no carrier would stop all who need that monitor. */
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
