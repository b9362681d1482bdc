//! A promoted replica grants locks at once if the old master has lost its last follower, and waits
//! for the old leases otherwise.

use super::{SETTINGS, Trio, end_doubt, granted};
use crate::support::{Client, Server, Stream, eventually, now};
use std::time::Duration;

fn refusal(client: &mut Client) -> String {
    client.error_of("LOCK.ACQUIRE probe prober 1000")
}

#[test]
fn a_new_master_grants_as_soon_as_the_other_replica_follows_it() {
    let mut trio = Trio::start();
    let token = trio.client(0).acquired("held", "alice", 60_000);
    trio.servers[0].kill();
    let promoted = now();
    let mut master = trio.promote(1);
    trio.follow(2, 1);
    let later = granted(&mut master, "free", "bob");
    assert!(promoted.elapsed() < Duration::from_secs(5), "{:?}", promoted.elapsed());
    assert!(later > token);
    assert_eq!(master.acquire("held", "bob", 1_000), None, "the confirmed lock is known");
    assert_eq!(master.number("LOCK.EXTEND held alice 60000"), 1);
}

#[test]
fn a_promoted_replica_alone_grants_nothing() {
    let mut trio = Trio::start();
    trio.servers[0].kill();
    let error = refusal(&mut trio.promote(1));
    assert!(error.starts_with("NOREPLICAS "), "{error}");
}

#[test]
fn a_new_master_keeps_the_holds_of_sessions() {
    let mut trio = Trio::start();
    let mut alice = trio.client(0);
    alice.say("LOCK.ACQUIRE k alice 60000 SESSION");
    trio.servers[0].kill();
    let mut master = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut master, "other", "bob");
    assert_eq!(master.acquire("k", "bob", 1_000), None);
}

#[test]
fn the_restart_of_one_replica_stops_nothing() {
    let mut trio = Trio::start();
    let mut master = trio.client(0);
    trio.servers[2].crash();
    trio.follow(2, 0);
    let mut number = 0;
    let mut grant = || {
        number += 1;
        master.acquired(&format!("k{number}"), "alice", 1_000);
        master.text("INFO replication").matches("state=online").count()
    };
    eventually("both replicas are online", || (grant() == 2).then_some(()));
    (0..20).for_each(|_| assert_eq!(grant(), 2));
}

/// The replica that has restarted may have confirmed locks that the promoted one does not know.
#[test]
fn a_full_resynchronization_without_a_witness_stops_grants_for_the_longest_lease() {
    let mut trio = Trio::start();
    trio.servers[0].kill();
    trio.servers[2].crash();
    let mut master = trio.promote(1);
    trio.follow(2, 1);
    trio.wait_for_replicas(1, 1);
    let error = refusal(&mut master);
    let left = error.split(' ').rev().nth(1).and_then(|ms| ms.parse::<u64>().ok());
    assert!(error.starts_with("QUARANTINE "), "{error}");
    assert!(left.is_some_and(|left| (50_000..=62_000).contains(&left)), "{error}");
    assert_ne!(master.info("redislock_quarantine_left_ms"), "0");
    end_doubt(&mut master);
    granted(&mut master, "probe", "prober");
}

/// A replica that starts with the data of an AOF must not join by a partial resynchronization.
#[test]
fn a_restarted_server_with_an_aof_joins_by_a_full_resynchronization() {
    let mut trio = Trio::start();
    let syncs = |client: &mut Client| client.info("sync_full").parse::<u64>().expect("a number");
    let mut master = trio.client(0);
    let before = syncs(&mut master);
    trio.client(2).say("SAVE");
    trio.servers[2].crash();
    trio.follow(2, 0);
    trio.wait_for_replicas(0, 2);
    assert_eq!(syncs(&mut master), before + 1);
}

/// With three replicas, two of them can have missed a grant that the third one has confirmed.
#[test]
fn with_three_replicas_a_master_grants_nothing_and_says_why() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let settings = super::SETTINGS;
    let third = crate::support::replica_of(&trio.servers[0], &settings);
    trio.wait_for_replicas(0, 3);
    let error = refusal(&mut master);
    assert!(error.starts_with("QUARANTINE "), "{error}");
    eventually("INFO names the reason", || {
        (master.info("redislock_one_holder") == "more than two replicas").then_some(())
    });
    drop(third);
    granted(&mut master, "probe", "prober");
    eventually("all is well", || (master.info("redislock_one_holder") == "ok").then_some(()));
}

/// The old master is alive, and its second replica follows the new master.
#[test]
fn an_old_master_without_replicas_grants_nothing() {
    let trio = Trio::start();
    let mut old = trio.client(0);
    let mut new = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut new, "k", "alice");
    let error = old.error_of("LOCK.ACQUIRE k bob 30000");
    assert!(error.starts_with("NOREPLICAS "), "{error}");
}

/// The new master is sent back to the old one, which must not count its report for a grant that
/// still waits.
#[test]
fn a_joined_server_does_not_confirm_a_grant_that_waits() {
    let trio = Trio::start();
    let mut old = trio.client(0);
    let mut new = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut new, "k", "alice");
    let mut bob = crate::support::Waiter::asks(&trio.servers[0], "LOCK.ACQUIRE k bob 30000");
    trio.follow(1, 0);
    let answer = bob.answer();
    assert!(answer.starts_with("-NOREPLICAS") || answer.starts_with("-QUARANTINE"), "{answer}");
    let error = old.error_of("LOCK.ACQUIRE k carol 30000");
    assert!(error.starts_with("QUARANTINE ") || error.starts_with("NOREPLICAS "), "{error}");
}

/// Replicas of all releases log an error if LOCK._END names a key of another type.
#[test]
fn the_question_after_a_full_resynchronization_names_no_key_of_a_user() {
    let server = Server::with(&SETTINGS);
    let mut master = server.client();
    let taken = ["", "redislock:0", "redislock:1"];
    taken.iter().for_each(|key| drop(master.call(&["SET", key, "mine"])));
    let mut stream = Stream::of(server.port());
    let question = eventually("the question", || {
        stream.heard(&mut master).into_iter().find(|command| command.starts_with("LOCK._END"))
    });
    assert_eq!(question, "LOCK._END redislock:2 1");
}
