//! Rules 5 and 6: of two copies of the locks, the newer one wins.

use super::{
    Trio, assert_kept, confirmed, granted, reaches, shut_down, with_missed, with_missed_grant,
};
use crate::support::{Waiter, eventually};

/// As with Sentinel, the old master keeps working until its other replica follows the new master.
#[test]
fn what_the_old_master_does_after_a_promotion_counts_on_the_new_one() {
    let trio = Trio::with(&["notify-keyspace-events EA"]);
    let mut old = trio.client(0);
    for key in ["released", "passed"] {
        confirmed(&mut old, &format!("LOCK.ACQUIRE {key} carol 600000"));
    }
    trio.catch_up();
    let mut new = trio.promote(2);
    let mut listener = Waiter::asks(&trio.servers[2], "SUBSCRIBE __keyevent@0__:lock.release");
    eventually("a subscription", || (listener.reply() == ":1").then_some(()));
    confirmed(&mut old, "LOCK.MRELEASE 2 released passed carol");
    let token = confirmed(&mut old, "LOCK.ACQUIRE passed alice 600000");

    trio.follow(1, 2);
    assert_kept(&mut new, "passed", token);
    granted(&mut new, "released", "bob");
    assert_eq!(new.info("redislock_forced_breaks"), "0");
    eventually("the event", || (listener.reply() == "released").then_some(()));
}

#[test]
fn the_replica_with_more_changes_wins_whichever_answers_first() {
    for (first, second) in [(1, 2), (2, 1)] {
        let mut token = 0;
        let mut trio = with_missed("LOCK.ACQUIRE released alice 600000", |master| {
            confirmed(master, "LOCK.RELEASE released alice");
            token = confirmed(master, "LOCK.ACQUIRE k alice 600000");
        });
        trio.cut(1);
        trio.servers[0].crash();
        trio.follow(first, 0);
        trio.wait_for_replicas(0, 1);
        trio.follow(second, 0);
        let mut master = trio.client(0);
        assert_kept(&mut master, "k", token);
        granted(&mut master, "released", "bob");
        assert_eq!(master.info("redislock_forced_breaks"), "0");
    }
}

/// The notes of server 2 do not age while it is stopped, and the master needs the answer of server
/// 2.
#[test]
fn a_master_ignores_the_notes_of_an_older_copy() {
    let mut trio = Trio::start();
    let mut master = trio.client(0);
    confirmed(&mut master, "LOCK.ACQUIRE k alice 600000");
    trio.catch_up();
    shut_down(&mut trio.servers[2]);
    confirmed(&mut master, "LOCK.RELEASE k alice");
    trio.servers[1].kill();
    let line = format!("replicaof 127.0.0.1 {}", trio.servers[0].port());
    trio.servers[2].start_once_with(&[&line]);
    reaches(&mut trio.client(2), "redislock_note_pages", "0");
    granted(&mut master, "k", "bob");
}

#[test]
fn new_tokens_are_larger_than_those_of_a_newer_copy() {
    const TEN_MINUTES: i64 = 600_000 * 4_096;
    let (mut trio, token) = with_missed_grant(&[]);
    let raise = format!("LOCK.EXTEND k alice 1000 RAISE {}", token + TEN_MINUTES);
    let raised = confirmed(&mut trio.client(0), &raise);
    let mut master = trio.fail_over();
    confirmed(&mut master, "LOCK.RELEASE k alice");
    assert!(granted(&mut master, "k", "bob") > raised);
}

/// If the holds that a replica loads again counted as changes, the replica's copy would seem newer.
#[test]
fn debug_reload_on_a_replica_frees_no_lock() {
    for reloaded in 1..3 {
        let mut trio = Trio::start();
        let mut master = trio.client(0);
        let token = confirmed(&mut master, "LOCK.MACQUIRE 4 a b c d alice 600000");
        trio.catch_up();
        trio.client(reloaded).say("DEBUG RELOAD");
        trio.cut(2);
        confirmed(&mut master, "LOCK.ACQUIRE k alice 600000");
        let mut master = trio.fail_over();
        assert_eq!(master.acquire("k", "bob", 1_000), None, "replica {reloaded}");
        assert_kept(&mut master, "a", token);
    }
}

#[test]
fn a_note_whose_key_has_another_type_is_dropped_and_stops_no_other_key() {
    let mut token = 0;
    let mut trio = with_missed("SET k text", |master| {
        master.say("DEL k");
        token = confirmed(master, "LOCK.MACQUIRE 3 before k after alice 600000");
    });
    let mut master = trio.fail_over();
    assert_eq!(master.text("GET k"), "text");
    assert_kept(&mut master, "before", token);
    assert_kept(&mut master, "after", token);
    assert!(trio.servers[2].log().contains("dropped the lock 'k': its key has another type"));
    trio.servers[2].assert_healthy();
}

#[test]
fn notes_of_many_pages_arrive_in_their_database() {
    const LOCKS: i64 = 20_000;
    let script = "for n = 1, ARGV[1] do redis.call('LOCK.ACQUIRE', 'k' .. n, 'alice', 600000) end";
    let mut trio = with_missed("SELECT 3", |master| {
        // Scripts cannot wait for a replica.
        master.say("CONFIG SET redislock.confirm-grants no");
        master.call(&["EVAL", script, "0", &LOCKS.to_string()]);
    });
    let mut master = trio.fail_over();
    let mut replica = trio.client(1);
    for client in [&mut master, &mut replica] {
        client.say("SELECT 3");
        eventually("all keys are locked", || (client.number("DBSIZE") == LOCKS).then_some(()));
    }
    assert_eq!(master.info("redislock_extends"), "0");
}
