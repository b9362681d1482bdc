//! With `OWNER`, a client can send a guarded read behind its request for the lock.

use crate::support::resp::Wire;
use crate::support::{Server, Transcript, until};

#[test]
fn only_the_owner_of_a_live_hold_reads() {
    Transcript::start().check(
        "
        SET n 7
        LOCK.GUARD k OWNER alice GET n          -> STALE the owner does not hold the lock: the command was not run
        LOCK.ACQUIRE k alice 600000             -> t1
        LOCK.GUARD k OWNER alice GET n          -> 7
        LOCK.GUARD k owner alice GET missing    -> nil
        LOCK.GUARD k OWNER Alice GET n          -> STALE...
        LOCK.GUARD other OWNER alice GET n      -> STALE...

        # Neither a waiter nor a hold in its cooldown may read.
        LOCK.ACQUIRE k bob 600000 QUEUE 600000  -> nil
        LOCK.GUARD k OWNER bob GET n            -> STALE...
        LOCK.ACQUIRE c carol 1 COOLDOWN 600000
        LOCK.FENCE c                            => nil
        LOCK.GUARD c OWNER carol GET n          -> STALE...

        LOCK.RELEASE k alice                    -> 1
        LOCK.GUARD k OWNER alice GET n          -> STALE...
        LOCK.GUARD k OWNER bob GET n            -> 7
        ",
    );
}

#[test]
fn a_wrong_call_changes_nothing() {
    Transcript::start().check(
        "
        LOCK.ACQUIRE k alice 600000             -> t1
        LOCK.GUARD k OWNER alice SET n 1        -> ERR LOCK.GUARD with OWNER only reads: send a write with the token
        LOCK.GUARD k OWNER alice SORT l STORE n -> ERR LOCK.GUARD with OWNER only reads...
        LOCK.GUARD k OWNER alice KEYS *         -> ERR LOCK.GUARD runs plain data commands only...
        LOCK.GUARD k OWNER alice GET k          -> ERR LOCK.GUARD cannot change the key of the lock, or read it...
        LOCK.GUARD k OWNER alice                -> ERR wrong number of arguments...
        LOCK.GUARD k OWNER \"\" GET n           -> ERR owner must have...
        DBSIZE                                  -> 1
        ",
    );
}

#[test]
fn a_token_in_place_of_the_owner_is_no_loss() {
    let server = Server::start();
    let mut client = server.client();
    let token = client.acquired("k", "alice", 600_000);
    let error = client.error_of(&format!("LOCK.GUARD k OWNER {token} GET n"));
    assert!(error.contains("is a token of this lock, not its owner"), "{error}");
}

#[test]
fn a_read_behind_a_blocked_request_runs_after_the_grant_and_not_after_a_timeout() {
    let server = Server::start();
    let mut holder = server.client();
    let token = holder.acquired("k", "alice", 600_000);
    let mut waiter = Wire::connect(server.port());
    let job = |timeout: u32| {
        format!("LOCK.ACQUIRE k bob 600000 BLOCK {timeout}\r\nLOCK.GUARD k OWNER bob GET n\r\n")
    };

    waiter.send(job(1).as_bytes()).expect("the server listens");
    waiter.reply().expect("the request times out");
    assert!(waiter.reply().expect("a reply").starts_with("STALE "));
    assert!(!holder.text("INFO commandstats").contains("cmdstat_get:"));
    assert_eq!(holder.info("redislock_stale_guards"), "0");

    waiter.send(job(0).as_bytes()).expect("the server listens");
    until("bob waits", || holder.info("blocked_clients") == "1");
    holder.say(&format!("LOCK.COMMIT k {token} RELEASE 3 SET n written"));
    assert_eq!(waiter.reply().expect("a token"), holder.number("LOCK.FENCE k").to_string());
    assert_eq!(waiter.reply().expect("a reply"), "written");
}
