//! `LOCK.CHANGE` on one server. `tests/confirmed/change.rs` tests it with confirmed grants.

pub mod copies;

use crate::support::info::{integer, list};
use crate::support::{Transcript, check};

#[test]
fn a_writer_becomes_a_reader_and_waiters_follow_in_order() {
    check(
        "
        LOCK.ACQUIRE k alice 60000                          -> t1
        bob: LOCK.ACQUIRE k bob 60000 SHARED BLOCK 0        -> waits
        both: LOCK.MACQUIRE 2 k j both 60000 SHARED BLOCK 0 -> waits
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0           -> waits
        dave: LOCK.ACQUIRE k dave 60000 SHARED BLOCK 0      -> waits
        LOCK.ACQUIRE k alice 60000 SHARED                   -> ERR this owner holds the lock...
        LOCK.CHANGE k alice t1 SHARED                       -> t2
        bob:                                                -> t3
        both:                                               -> t4
        dave:                                               -> waits
        LOCK.GUARD k t1 SET data late                       -> STALE ...
        LOCK.EXTEND k alice 60000 TOKEN t1                  -> 0
        LOCK.RELEASE k alice TOKEN t1                       -> 0
        LOCK.ACQUIRE k alice 60000                          -> ERR this owner holds the lock...
        LOCK.EXTEND k alice 60000 TOKEN t2                  -> 1
        LOCK.RELEASE k alice TOKEN t2                       -> 1
        LOCK.RELEASE k bob                                  -> 1
        LOCK.RELEASE k both                                 -> 1
        carol:                                              -> t5
        ",
    );
}

#[test]
fn only_the_last_reader_becomes_a_writer_and_it_passes_the_waiters() {
    check(
        "
        LOCK.ACQUIRE k alice 60000 SHARED           -> t1
        LOCK.ACQUIRE k bob 60000 SHARED COOLDOWN 60000  -> t2
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
        LOCK.CHANGE k alice t1                      -> nil
        LOCK.CHANGE k bob t2                        -> nil
        LOCK.EXTEND k bob 1 EXACT                   -> 1
        LOCK.FENCE k t2                             => 0
        LOCK.CHANGE k bob t2 SHARED                 -> STALE ...
        LOCK.CHANGE k alice t1                      -> nil
        LOCK.RELEASE k bob                          -> 0
        LOCK.CHANGE k alice t1                      -> t3
        carol:                                      -> waits
        LOCK.RELEASE k carol                        -> 0
        LOCK.ACQUIRE k bob 60000 SHARED             -> nil
        ",
    );
}

#[test]
fn a_larger_limit_counts_once_all_holders_have_changed() {
    check(
        "
        LOCK.ACQUIRE k alice 60000 LIMIT 2                  -> t1
        LOCK.ACQUIRE k bob 60000 LIMIT 2                    -> t2
        carol: LOCK.ACQUIRE k carol 60000 LIMIT 4 BLOCK 0   -> waits
        LOCK.CHANGE k alice t1 LIMIT 4                      -> t3
        carol:                                              -> waits
        LOCK.CHANGE k bob t2 limit 4                        -> t4
        carol:                                              -> t5
        LOCK.CHANGE k alice t3 LIMIT 2                      -> nil
        LOCK.CHANGE k alice t3 LIMIT 3                      -> t6
        LOCK.ACQUIRE k dave 60000 LIMIT 4                   -> nil
        ",
    );
}

#[test]
fn a_repeat_gets_the_same_token_and_a_late_duplicate_changes_nothing() {
    check(
        "
        LOCK.ACQUIRE k alice 60000          -> t1
        LOCK.CHANGE k alice t1 LIMIT 1      -> t1
        LOCK.CHANGE k alice t1 SHARED       -> t2
        LOCK.CHANGE k alice t1 SHARED       -> t2
        LOCK.CHANGE k alice t2+1 SHARED     -> STALE this owner has no live hold with the token ...
        LOCK.CHANGE k bob t2 SHARED         -> STALE ...
        LOCK.CHANGE k t2 t2                 -> ERR ...
        LOCK.CHANGE k alice t2              -> t3
        LOCK.CHANGE k alice t1 SHARED       -> STALE ...
        LOCK.FENCE k                        -> t3
        ",
    );
}

#[test]
fn lease_session_cooldown_and_channel_stay_with_the_hold() {
    let mut at = Transcript::start();
    at.check(
        "
        listener: SUBSCRIBE losses          -> [subscribe, losses, 1]
        alice: LOCK.ACQUIRE k alice 600000 SESSION COOLDOWN 70000 NOTIFY losses -> t1
        other: LOCK.CHANGE k alice t1 SHARED    -> t2
        ",
    );
    let info = at.client.lock_info("k");
    let hold = &list(&info, "held-by")[0];
    assert!((500_000..=600_000).contains(&integer(hold, "ttl-ms")));
    assert_eq!(integer(hold, "cooldown-ms"), 70_000);
    assert_eq!(at.pushes("listener"), [""; 0]);
    at.check(
        "
        alice: CLOSE
        listener:                           -> [message, losses, alice]
        LOCK.FENCE k                        -> nil
        LOCK.ACQUIRE k bob 60000            -> nil
        ",
    );
}

#[test]
fn the_other_keys_of_macquire_keep_their_mode_and_their_token() {
    check(
        "
        LOCK.MACQUIRE 2 a b alice 60000             -> t1
        LOCK.CHANGE a alice t1 SHARED               -> t2
        LOCK.FENCE b                                -> t1
        LOCK.ACQUIRE b bob 60000 SHARED             -> nil
        LOCK.MEXTEND 2 a b alice 60000 TOKEN t1     -> 0
        LOCK.MEXTEND 2 a b alice 60000              -> 1
        LOCK.MRELEASE 2 a b alice                   -> 1
        ",
    );
}

#[test]
fn deadlock_detection_sees_the_new_mode() {
    check(
        "
        LOCK.ACQUIRE a alice 60000 SHARED               -> t1
        LOCK.ACQUIRE b bob 60000                        -> u1
        LOCK.ACQUIRE b alice 60000 QUEUE 60000          -> nil
        LOCK.CHANGE a alice t1                          -> t2
        LOCK.ACQUIRE a bob 60000 SHARED QUEUE 60000     -> DEADLOCK ...
        LOCK.CHANGE a alice t2 SHARED                   -> t3
        LOCK.ACQUIRE a bob 60000 SHARED QUEUE 60000     -> t4
        ",
    );
}

#[test]
fn it_works_in_transactions_and_scripts_and_watch_notices_it() {
    check(
        r#"
        LOCK.ACQUIRE k alice 60000          -> t1
        bob: LOCK.ACQUIRE k bob 60000 SHARED BLOCK 0    -> waits
        MULTI
        LOCK.GUARD k t1 SET data 1          -> QUEUED
        LOCK.CHANGE k alice t1 SHARED       -> QUEUED
        EXEC                                -> [OK, t2]
        bob:                                -> t3
        watcher: WATCH k
        EVAL "return redis.call('LOCK.CHANGE', KEYS[1], 'alice', ARGV[1], 'LIMIT', 2)" 1 k t2 -> t4
        watcher: MULTI
        watcher: EXEC                       -> nil
        CONFIG SET redislock.confirm-grants yes
        MULTI
        LOCK.CHANGE k alice t4 SHARED       -> QUEUED
        EXEC                                -> [ERR redislock.confirm-grants waits...
        LOCK.FENCE k t4                     -> 1
        "#,
    );
}

#[test]
fn a_holder_can_change_on_a_full_or_retired_server() {
    check(
        "
        LOCK.ACQUIRE k alice 60000          -> t1
        CONFIG SET maxmemory 1
        LOCK.CHANGE k alice t1 SHARED       -> t2
        CONFIG SET maxmemory 0
        CONFIG SET redislock.retire yes
        LOCK.CHANGE k alice t2              -> t3
        ",
    );
}

#[test]
fn a_change_is_an_event_and_is_counted() {
    let mut at = Transcript::with(&["notify-keyspace-events Kd"]);
    at.check(
        "
        LOCK.ACQUIRE k alice 60000          -> t1
        listener: SUBSCRIBE __keyspace@0__:k
        LOCK.CHANGE k alice t1 SHARED       -> t2
        listener:                           -> [message, __keyspace@0__:k, lock.change]
        LOCK.CHANGE k alice t1 SHARED       -> t2
        listener:                           -> [message, __keyspace@0__:k, lock.extend]
        LOCK.CHANGE k alice t1              -> STALE ...
        ",
    );
    let fields = ["mode_changes", "extends", "grants_at_once", "releases", "stale_guards"];
    let counts = fields.map(|field| at.client.info(&format!("redislock_{field}")));
    assert_eq!(counts, ["1", "1", "1", "0", "0"]);
}
