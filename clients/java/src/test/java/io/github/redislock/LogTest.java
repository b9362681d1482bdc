package io.github.redislock;

import static io.github.redislock.Server.eventually;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.jspecify.annotations.NullUnmarked;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

@NullUnmarked
class LogTest extends Scene {
    @BeforeAll
    static void startCopy() {
        Log.count("");
    }

    @Test
    void theEndOfAFixedLeaseIsLoggedOnlyIfItsHolderAsksOrUnlocks() throws Exception {
        assertTrue(locks.lock("fixed:at-close").tryLock(0, 1, HOURS));
        for (String key : new String[] {"fixed:ignored", "fixed:asked", "fixed:unlocked"}) {
            assertTrue(locks.lock(key).tryLock(0, 2, SECONDS));
        }
        expectFree("fixed:unlocked");
        assertTrue(locks.lock("fixed:ignored").tryLock(60, 3600, SECONDS));
        assertFalse(locks.lock("fixed:asked").isHeldByCurrentThread());
        assertThrows(LockLostException.class, locks.lock("fixed:unlocked")::unlock);
        locks.close();
        eventually("both are logged", () -> Log.count("fixed:asked") == 1 && Log.count("fixed:unlocked") == 1);
        assertEquals(0, Log.count("fixed:ignored") + Log.count("fixed:at-close"));
    }

    @Test
    void aWaitThatHasLoggedErrorsStillLogsAQuarantine() {
        Server closed = closeLater(new Server("redislock.quarantine yes"));
        closed.redis().set("unlucky", "data");
        closeLater(Locks.connect(closed.uri())).acquireAsync("unlucky");
        eventually("the errors are logged", () -> Log.count("unlucky: the wait has met only errors") == 1);
        closed.redis().del("unlucky");
        eventually("the quarantine is logged", () -> Log.count("unlucky: the server grants no locks: QUARANTINE") == 1);
    }

    @Test
    void tryLockLogsAKeyWithOtherDataOnce() {
        server.redis().rpush("data:first", "data");
        server.redis().rpush("data:second", "data");
        for (int turn = 0; turn < 5; turn++)
            assertFalse(locks.lock("data:first").tryLock());
        assertFalse(locks.lock("data:second").tryLock());
        eventually("the last one is logged", () -> Log.count("data:second: held by a client of another kind") == 1);
        assertEquals(1, Log.count("data:first"));
    }
}
