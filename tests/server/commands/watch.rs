//! WATCH and client-side caching detect only changes of a lock's holders or tokens.

use crate::support::Transcript;

/// Commands that change a lock. `alice` holds `k`, and nobody holds `free`.
const CHANGES: [&str; 9] = [
    "LOCK.ACQUIRE free alice 1000",
    "LOCK.RELEASE k alice",
    "EVAL \"redis.call('LOCK.RELEASE', KEYS[1], 'alice') redis.call('LOCK.ACQUIRE', KEYS[1], 'alice', 9)\" 1 k",
    "LOCK.EXTEND k alice 60000 RAISE t1+1",
    "LOCK.EXTEND k alice 1 RAISE t1+1",
    "DEL k",
    "RENAME k other",
    "SET k x",
    "PEXPIREAT k 1",
];

const OTHER_CALLS: [&str; 14] = [
    "LOCK.EXTEND k alice 30000 EXACT",
    "LOCK.EXTEND k alice 600000",
    "LOCK.EXTEND k alice 600000 TOKEN t1",
    "LOCK.EXTEND k alice 600000 RAISE t1",
    "LOCK.EXTEND k alice 1",
    "LOCK.EXTEND k bob 600000",
    "LOCK.ACQUIRE k alice 600000 COOLDOWN 5",
    "LOCK.ACQUIRE k bob 600000",
    "LOCK.ACQUIRE k alice 0",
    "LOCK.RELEASE k bob",
    "LOCK.RELEASE free alice",
    "LOCK.FENCE k",
    "LOCK.INFO k",
    "LOCK.ACQUIRE other alice 1000",
];

#[test]
fn a_transaction_is_aborted_and_a_cache_is_told_exactly_if_holders_or_tokens_change() {
    let mut at = Transcript::start();
    at.check(
        "
        cache: HELLO 3
        cache: CLIENT TRACKING ON
        ",
    );
    let calls = CHANGES.map(|call| (call, true)).into_iter();
    for (call, is_change) in calls.chain(OTHER_CALLS.map(|call| (call, false))) {
        at.forget_tokens();
        at.check(
            "
            LOCK.ACQUIRE k alice 60000  -> t1
            watcher: WATCH k free
            cache: LOCK.FENCE k         -> t1
            cache: LOCK.FENCE free      -> nil
            ",
        );
        at.call("", call);
        at.check(
            "
            watcher: MULTI
            watcher: PING
            ",
        );
        assert_eq!(at.call("watcher", "EXEC") == "nil", is_change, "{call}");
        let is_told = at.pushes("cache").iter().any(|push| push.starts_with("[invalidate, ["));
        assert_eq!(is_told, is_change, "{call}");
        at.check("FLUSHALL");
        at.pushes("cache");
    }
}
