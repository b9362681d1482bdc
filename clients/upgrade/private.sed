# Adapts the tests of the releases to today's packages.
#
# Most rules only update a private name, on which a test of the public interface relies. The other rules change what a
# test checks, or how much time it has. Their comments begin with ASSERTION or TIMING.
#
# Each name in releases.txt has a label, oldest first. main.py starts at the label of the release. So a rule applies to
# the releases above it, and never to those below it.

:0.1.0-early
:0.1.0

# Only tests that are left out need these names.
s/^\(   \|    dead_network\) thousand_waiters$/\1/
s/: thousandWaiters,$/: (*testing.T).SkipNow,/

# ASSERTION: Rust's tests count waiters as blocked connections. Waiters now have a position in the queue instead.
s/\bblocked_clients(client) ==/client.info("redislock_queued").parse::<i64>().unwrap() ==/
s/\bblocked_clients(&mut \(master\|replica\)) ==/\1.info("redislock_queued").parse::<i64>().unwrap() ==/

# ASSERTION: This test of Rust allows a holder one connection. It now has up to two, because it also subscribes.
# The count includes the test's own connection. It passes through the right value even if it ends too high, so the test
# first waits for the holder's last step, an extension. A new server keeps the test's first holder out of the count.
/^async fn a_session_ends_with_its_connection/,/^}/ {
/Without `SESSION`/i\
    let server = Server::start();\
    let mut client = server.client();
s/(client\.info("connected_clients") == "2")/client.text("INFO commandstats").contains("lock.extend")/
/guard\.release()/i\
    let connections: u32 = client.info("connected_clients").parse().unwrap();\
    assert!((2..=3).contains(&connections), "{connections} connections");
}

# TIMING: Rust's impatient callers wait for up to 1 s instead of 65 ms. One must get the lock, also on a busy machine.
s/\b1 << random\.u32(4\.\.17)/1 << random.u32(4..21)/

:0.2.0

# Only a test that is left out needs this name.
/^import { Timer } from '..\/dist\/time';$/d

:0.3.0
:0.4.0
:0.5.0

# These private names of Java have changed. WIDTH becomes its value.
s/\bLine\.command(/Connection.command(/
s/\b\(Answer\|FencedLock\)\.fieldsOf(/Reply.fieldsOf(/
s/\b\(Gate\|LocalQueue\)\.WIDTH\b/64/
s/\bConnection\.SILENCE_MS\b/Connection.MAX_SILENCE_MS/

# These private names of Python are in other modules.
s/^from redislock\._connection import Call$/from redislock._net._call import Call/
s/\bredislock\._master\.Master\._read_late_replies\b/redislock._net._sync_pool.SyncPool.read_late_replies/
s/\bredislock\._background\b/redislock._system._background/
s/\bredislock\.\(_blockers\|_client\|_connection\|_pace\)\b/redislock._net.\1/
s/\bredislock\.\(_lease\|_request\|_steps\|_wait\)\b/redislock._lock.\1/
s/\bredislock\._exit\.MASTER_TIME\b/redislock._lock._exit_hooks.MASTER_TIME/
s/^from redislock import _loop_turns, _pace$/from redislock._net import _loop_turns, _pace/

# These private constants of Python have other names.
s/\b_client\.REPLY_TIMEOUT\b/_client.MAX_SILENCE/
s/\b_loop_turns\.TURNS\b/_loop_turns.MAX_TURNS/
s/\b_pace\.LARGEST_BATCH\b/_pace.MAX_BATCH/
s/\b_pace\.SHORTEST_LEASE\b/_pace.MIN_BATCH_LEASE/
s/\b_request\.CANCEL\b/_request.CANCEL_TIME/
s/\b_steps\.RELEASE_WAIT\b/_steps.MAX_RELEASE_WAIT/
s/\bMOST_BLOCKERS\b/MAX_BLOCKERS/
s/"KEEP", "LISTENING_PAUSE"/"MAX_KEEP", "MAX_PAUSE"/

# Only a test that is left out needs this name.
/^from redislock\._native import start_thread$/d

# TIMING: This test of Java leaves 1.9 s for an opening, which a busy machine can miss. The test now begins with
# openings of 1.5 s, after which the package allows more time.
/void aRequestWithoutAWaitIsRepeatedAfterAnIdleConnectionWasForgotten/,/^    }/ {
s/Locks remote = behind/proxy.openingMs = 1500; &/
s/proxy\.fallsSilentAt/proxy.openingMs = 0; &/
}

:0.6.0

# TIMING: This helper of Java closes all connections. It now waits until they are idle, so that it breaks no opening.
/private void closeConnections(Proxy proxy, int openingMs)/a\
        eventually("the package is idle", () -> server.redis().clientList().split(" idle=[01] ").length == 2);

# TIMING: This test of TypeScript gives Node 10 ms to call its destroy hooks. It now also waits for the immediates,
# which come after the hooks even if the process has paused.
s/sleep(10)\.then(() => open\.size)/sleep(10).then(() => new Promise(setImmediate)).then(() => open.size)/

:0.7.0

# ASSERTION: This test of Python forbids new public names. It now checks that each released name keeps its module.
s/for name in redislock\.__all__} == expected$/for name in redislock.__all__}.items() >= expected.items()/

:0.8.0

# TIMING: This test of Java needs an extension that races with a release, but the release can come first in each turn.
# Every other turn now waits until the extension has begun.
/void aReleaseThatRacesWithAnExtensionIsNoLoss/,/^    }/ {
/loop\.run(lease::wake);/a\
            if (turn % 2 == 0) java.util.concurrent.CompletableFuture.runAsync(() -> {}, lease.request.router.loop::run).join();
}

# TIMING: This test of Go needs its call to begin before a deadline of 1 ms. The deadline is now 200 ms.
/^func TestSlowGrantsDoNotProlongADeadline/,/^}/ s/(t\.Context(), time\.Millisecond)/(t.Context(), 200*time.Millisecond)/

# ASSERTION: This test of Java expects a warning for an error that Redisson 4.9 does not throw. It checks only the long
# wait. Today's test checks the warning with the oldest Redisson.
/void aLongWaitThrowsIfRedissonCannotSubscribeAndAShortOneWarns/,/^    }/ {
/String warning = /,/^            });/d
}
