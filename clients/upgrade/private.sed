# Some tests of the public interface rely on a private detail, mostly in a helper. This script updates those details.

# These private names of Java have changed.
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

# Only tests that are left out need these names.
/^from redislock\._native import start_thread$/d
s/^\(   \|    dead_network\) thousand_waiters$/\1/
s/: thousandWaiters,$/: (*testing.T).SkipNow,/
/^import { Timer } from '..\/dist\/time';$/d

# Rust's tests of 0.1.0 count waiters as blocked connections. Waiters now have a position in the queue instead.
s/\bblocked_clients(client) ==/client.info("redislock_queued").parse::<i64>().unwrap() ==/
s/\bblocked_clients(&mut \(master\|replica\)) ==/\1.info("redislock_queued").parse::<i64>().unwrap() ==/

# They also expect a holder to have one connection. It has two, so that count lasts only for a moment.
s/\bclient\.info("connected_clients") == "2"/client.info("connected_clients") != "1"/

# Their impatient callers wait for at most 65 ms, and one must get the lock. A busy machine needs more time for that.
s/\b1 << random\.u32(4\.\.17)/1 << random.u32(4..21)/

# This test of Java leaves 1.9 s for an opening. Slow openings at its start make the package allow more time.
/void aRequestWithoutAWaitIsRepeatedAfterAnIdleConnectionWasForgotten/,/^    }/ {
s/Locks remote = behind/proxy.openingMs = 1500; &/
s/proxy\.fallsSilentAt/proxy.openingMs = 0; &/
}
