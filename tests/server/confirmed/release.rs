//! Rule 1: RELEASE is applied at once, but its reply waits for a replica while the master is unsure.

use super::{Trio, confirmed, granted, number, reaches, switch, with_lonely_master};
use crate::support::server::free_port;
use crate::support::{Client, Transcript, Version, Waiter, check_without_cron, eventually};

/// Returns three servers that know the locks `k`, `a` and `b` of `alice`.
fn holding() -> Trio {
    let trio = Trio::start();
    for key in ["k", "a", "b"] {
        confirmed(&mut trio.client(0), &format!("LOCK.ACQUIRE {key} alice 600000"));
    }
    trio.catch_up();
    trio
}

/// Returns the servers of `holding`, after server 2 has been killed.
fn with_one_replica() -> Trio {
    let mut trio = holding();
    trio.servers[2].kill();
    // `redislock_one_holder` does not prove that server 2 is gone: its value "only one replica" may
    // be left over from the start.
    trio.wait_for_replicas(0, 1);
    trio
}

/// Checks that each kind of release is applied, and that its client is told to repeat it.
fn assert_unconfirmed(trio: &Trio) {
    let lines = ["LOCK.RELEASE k alice", "LOCK.RELEASE free alice", "LOCK.MRELEASE 2 a b alice"];
    for mut client in lines.map(|line| Waiter::asks(&trio.servers[0], line)) {
        let reply = client.reply();
        assert!(reply.starts_with("-UNBLOCKED ") && reply.contains("repeat it"), "{reply}");
    }
    assert_eq!(trio.client(0).number("EXISTS k a b"), 0);
}

fn withheld(master: &mut Client) -> u64 {
    number(master, "redislock_withheld_replies")
}

#[test]
fn with_two_replicas_and_no_doubt_no_release_waits() {
    let trio = holding();
    let mut master = trio.client(0);
    let before = withheld(&mut master);
    trio.signal(&[1, 2], "STOP");
    assert_eq!(master.release("k", "alice"), 1);
    assert_eq!(master.release("k", "alice"), 0);
    assert_eq!(master.number("LOCK.MRELEASE 2 a b alice"), 1);
    assert_eq!(withheld(&mut master), before);
}

#[test]
fn with_one_replica_the_reply_comes_after_the_replica_has_the_release() {
    let trio = with_one_replica();
    let mut master = trio.client(0);
    let mut replica = trio.client(1);
    let before = withheld(&mut master);
    // On a busy machine, a confirmation can be late. The repeat then returns 0.
    for (line, keys) in [("LOCK.RELEASE k alice", "k"), ("LOCK.MRELEASE 2 a b alice", "a b")] {
        let unconfirmed = number(&mut master, "redislock_unconfirmed_replies");
        let reply = confirmed(&mut master, line);
        let is_repeat = number(&mut master, "redislock_unconfirmed_replies") > unconfirmed;
        assert_eq!(reply, i64::from(!is_repeat), "{line}");
        assert_eq!(replica.number(&format!("EXISTS {keys}")), 0);
    }
    assert!(withheld(&mut master) >= before + 2);
}

/// Unasked, a replica reports only once a second.
#[test]
fn a_release_that_changes_nothing_makes_the_replica_report() {
    let trio = with_one_replica();
    let mut master = trio.client(0);
    check_without_cron(|| {
        let before = withheld(&mut master);
        assert_eq!(confirmed(&mut master, "LOCK.RELEASE free alice"), 0);
        assert!(withheld(&mut master) > before);
    });
}

#[test]
fn with_one_silent_replica_a_release_is_not_confirmed() {
    let trio = with_one_replica();
    trio.signal(&[1], "STOP");
    assert_unconfirmed(&trio);
    trio.signal(&[1], "CONT");
    assert_eq!(confirmed(&mut trio.client(0), "LOCK.RELEASE k alice"), 0);
}

/// An earlier report must not count for this release, although the release changes nothing.
#[test]
fn a_zero_needs_a_fresh_report() {
    let trio = with_one_replica();
    let mut master = trio.client(0);
    eventually("the replica has reported all", || {
        let all = format!(",offset={},", master.info("master_repl_offset"));
        master.text("INFO replication").contains(&all).then_some(())
    });
    trio.signal(&[1], "STOP");
    let error = master.error_of("LOCK.RELEASE free alice");
    assert!(error.starts_with("UNBLOCKED "), "{error}");
}

#[test]
fn in_a_doubt_a_release_is_not_confirmed_although_two_replicas_have_it() {
    let trio = holding();
    trio.begin_doubt();
    assert_unconfirmed(&trio);
    switch(&mut trio.client(1), "yes");
    assert_eq!(confirmed(&mut trio.client(0), "LOCK.RELEASE k alice"), 0);
    granted(&mut trio.client(0), "k", "bob");
}

#[test]
fn a_release_that_waits_also_ends_the_hold_of_a_note() {
    // On a busy machine, the note can come after the release has stopped waiting.
    let (trio, reply) = eventually("the note comes in time", || {
        let (trio, _) = with_lonely_master();
        let mut alice = Waiter::asks(&trio.servers[2], "LOCK.RELEASE k alice");
        reaches(&mut trio.client(2), "redislock_withheld_replies", "1");
        trio.follow(1, 2);
        let reply = alice.reply();
        (!reply.starts_with("-UNBLOCKED ")).then_some((trio, reply))
    });
    assert_eq!(reply, ":1");
    granted(&mut trio.client(2), "k", "bob");
}

#[test]
fn a_demotion_tells_the_client_to_repeat_its_release() {
    let trio = with_one_replica();
    trio.signal(&[1], "STOP");
    let mut master = trio.client(0);
    let mut alice = Waiter::asks(&trio.servers[0], "LOCK.RELEASE k alice");
    eventually("the release is applied", || (!master.exists("k")).then_some(()));
    master.say(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    let reply = alice.reply();
    assert!(reply.starts_with("-UNBLOCKED "), "{reply}");
}

/// Returns a master in doubt that has no replica, and on which `alice` holds `k`, `a` and `b`.
fn alone() -> Transcript {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.MACQUIRE 3 k a b alice 600000          -> t1
        CONFIG SET redislock.confirm-grants yes     -> OK
        ",
    );
    at
}

#[test]
fn in_a_transaction_or_a_script_a_release_never_waits() {
    let mut at = alone();
    at.check(
        r#"
        MULTI
        LOCK.MRELEASE 2 a b alice                   -> QUEUED
        LOCK.RELEASE a alice                        -> QUEUED
        EXEC                                        -> [1, 0]
        EVAL "return redis.call('LOCK.RELEASE', KEYS[1], 'alice')" 1 k -> 1
        EVAL "return redis.call('LOCK.RELEASE', KEYS[1], 'alice')" 1 k -> 0
        "#,
    );
    assert_eq!(withheld(&mut at.client), 0);
}

#[test]
fn a_subscriber_waits_if_it_can_and_else_gets_its_reply_at_once() {
    let mut at = alone();
    at.check("alice: HELLO 3");
    at.check("alice: SUBSCRIBE news -> [subscribe, news, 1]");
    let can_wait = Version::of(&mut at.client).lets_subscribers_wait();
    for reply in if can_wait { ["UNBLOCKED ..."; 2] } else { ["1", "0"] } {
        at.check(&format!("alice: LOCK.RELEASE k alice -> {reply}"));
    }
    at.check("alice: EXISTS k -> 0");
    at.server.assert_healthy();
}
