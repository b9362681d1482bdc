//! With `RELEASE`, a commit ends its hold exactly if its commands have begun to run.

use crate::support::{Server, Transcript};

#[test]
fn the_hold_ends_with_the_commands_also_if_one_halts() {
    Transcript::start().check(
        "
        LOCK.ACQUIRE k alice 600000 COOLDOWN 600000     -> t1
        LOCK.COMMIT k t1 RELEASE 2 INCR n               -> [1]
        EXISTS k                                        -> 0
        LOCK.COMMIT k t1 RELEASE 2 INCR n               -> STALE...

        LOCK.ACQUIRE k alice 600000                     -> t2
        LOCK.COMMIT k t2 release REPLICAS 0 2 INCR n 2 LPOP n 2 INCR n  -> HALTED at command 2...
        EXISTS k                                        -> 0

        LOCK.ACQUIRE k alice 600000                     -> t3
        LOCK.COMMIT k t3 REPLICAS 0 RELEASE 2 GET n     -> [2]
        EXISTS k                                        -> 0
        ",
    );
}

#[test]
fn a_refused_commit_leaves_the_hold_alone() {
    Transcript::start().check(
        "
        LOCK.ACQUIRE k alice 600000                     -> t1
        LOCK.COMMIT k 1 RELEASE 2 INCR n                -> STALE...
        LOCK.COMMIT k t1 RELEASE 2 INCR n 2 KEYS *      -> ERR LOCK.COMMIT has run nothing...
        LOCK.COMMIT k t1 RELEASE RELEASE 2 INCR n       -> ERR LOCK.COMMIT has run nothing...
        LOCK.COMMIT k t1 RELEASE REPLICAS 0             -> ERR LOCK.COMMIT has run nothing...
        LOCK.COMMIT k t1 RELEASE REPLICAS 1 2 INCR n    -> ERR REPLICAS...
        CONFIG SET maxmemory 1
        LOCK.COMMIT k t1 RELEASE 2 INCR n               -> OOM...
        CONFIG SET maxmemory 0
        MULTI
        CLIENT PAUSE 1 WRITE                            -> QUEUED
        LOCK.COMMIT k t1 RELEASE 2 INCR n               -> QUEUED
        EXEC                                            -> [OK, ERR LOCK.COMMIT has run nothing: RELEASE cannot end a hold while writes are paused: put CLIENT PAUSE last in MULTI]
        LOCK.FENCE k t1                                 -> 1
        EXISTS n                                        -> 0
        ",
    );
}

#[test]
fn other_holders_and_other_keys_keep_their_holds() {
    Transcript::start().check(
        "
        LOCK.MACQUIRE 2 a b alice 600000 SHARED         -> t1
        LOCK.ACQUIRE a bob 600000 SHARED                -> t2
        LOCK.COMMIT a t1 RELEASE 2 INCR n               -> [1]
        LOCK.FENCE a t1                                 -> 0
        LOCK.FENCE a t2                                 -> 1
        LOCK.FENCE b t1                                 -> 1
        ",
    );
}

#[test]
fn the_next_waiter_gets_the_lock_at_once_or_after_the_script() {
    Transcript::start().check(
        "
        LOCK.ACQUIRE k alice 600000                     -> t1
        bob: LOCK.ACQUIRE k bob 600000 BLOCK 0          -> waits
        carol: LOCK.ACQUIRE k carol 600000 BLOCK 0      -> waits
        MULTI
        LOCK.COMMIT k t1 RELEASE 2 INCR n               -> QUEUED
        LOCK.GUARD k OWNER bob GET n                    -> QUEUED
        EXEC                                            -> [[1], 1]
        bob:                                            -> t2
        EVAL \"return redis.call('LOCK.COMMIT', 'k', ARGV[1], 'RELEASE', 2, 'INCR', 'n')\" 0 t2  -> [2]
        carol:                                          -> t3
        ",
    );
}

#[test]
fn a_replica_gets_the_writes_and_the_end_in_one_transaction_and_each_value_once() {
    Transcript::start().check(
        "
        LOCK.ACQUIRE k alice 30000                      -> t1
        replica: SYNC
        LOCK.COMMIT k t1 RELEASE REPLICAS 0 3 SET n 1   -> [OK]
        replica:                                        -> [MULTI, SET n 1, LOCK._END k *, EXEC]
        ",
    );
}

/// Older servers skip a command of a transaction that the user `default` may not run.
#[test]
fn a_hand_over_outlasts_a_crash_also_with_a_limited_default_user() {
    for rules in ["~*", "~data:*"] {
        let user = format!("user default on nopass {rules} +@all");
        let admin = "user admin on nopass ~* &* +@all";
        let mut server = Server::with(&["appendonly yes", "appendfsync always", admin, &user]);
        let mut client = server.client();
        client.say("AUTH admin any");
        let token = client.acquired("k", "alice", 600_000);
        client.say("LOCK.ACQUIRE k bob 600000 QUEUE 600000");
        client.say(&format!("LOCK.COMMIT k {token} RELEASE 3 SET data:n 1"));

        server.crash();
        let mut client = server.client();
        client.say("AUTH admin any");
        assert_eq!(client.text("GET data:n"), "1", "{rules}");
        assert_eq!(client.number(&format!("LOCK.FENCE k {token}")), 0, "{rules}");
        assert_eq!(client.acquire("k", "carol", 1_000), None, "{rules}");
    }
}
