//! Rule 2: a copy that has lost locks without their holders' consent never counts as the newest.

use super::{Trio, assert_kept, confirmed, granted, number, reaches, shut_down};
use crate::support::until;

/// Returns three servers after a failover to server 1, and the token of `alice` for the lock `k`.
/// Server 0 still believes that it is the master, and server 2 is cut off.
fn with_deposed_master() -> (Trio, i64) {
    let trio = Trio::start();
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    trio.catch_up();
    trio.cut(2);
    trio.promote(1);
    trio.wait_for_replicas(0, 0);
    (trio, token)
}

/// Checks that server 1 waits for server 2, and that `alice` then still has her lock.
fn assert_only_the_third_server_ends_the_doubt(trio: &Trio, token: i64) {
    let mut master = trio.client(1);
    reaches(&mut master, "redislock_doubt_reason", "crash");
    trio.follow(2, 1);
    assert_kept(&mut master, "k", token);
}

#[test]
fn a_break_on_the_deposed_master_frees_no_lock_on_the_new_one() {
    for command in ["FLUSHALL", "DEL k", "SET k data", "SWAPDB 0 1"] {
        let (trio, token) = with_deposed_master();
        trio.client(0).say(command);
        trio.follow(0, 1);
        assert_only_the_third_server_ends_the_doubt(&trio, token);
    }
}

#[test]
fn a_clean_restart_does_not_hide_the_break() {
    let (mut trio, token) = with_deposed_master();
    trio.client(0).say("FLUSHALL");
    shut_down(&mut trio.servers[0]);
    let master = format!("replicaof 127.0.0.1 {}", trio.port(1));
    trio.servers[0].start_once_with(&[&master]);
    assert_only_the_third_server_ends_the_doubt(&trio, token);
}

#[test]
fn a_break_on_a_healthy_master_frees_the_lock_at_once_and_leaves_no_gap() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    for (command, owner) in [("FLUSHALL", "alice"), ("DEL k", "bob"), ("FLUSHDB", "carol")] {
        master.say(command);
        assert_eq!(master.info("redislock_quarantine_cause"), "none");
        granted(&mut master, "k", owner);
    }
    trio.cut(2);
    trio.promote(1);
    trio.follow(0, 1);
    until("the old master has answered", || {
        number(&mut trio.client(1), "redislock_quarantine_left_ms") == 0
    });
}
