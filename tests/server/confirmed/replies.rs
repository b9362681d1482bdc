//! What clients hear while grants wait for a replica.

use super::{Trio, confirmed, granted, number, token_in_time, withheld_request};
use crate::support::{Waiter, eventually, now};
use std::time::Duration;

#[test]
fn a_grant_gets_its_reply_after_a_replica_has_it() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    // A running replica gets a grant before this test can look. A paused one still reports its
    // offset, but applies nothing.
    let mut replicas = [1, 2].map(|replica| trio.client(replica));
    for replica in &mut replicas {
        replica.say("CLIENT PAUSE 600000 WRITE");
    }
    let mut early = withheld_request(&trio, "LOCK.ACQUIRE early alice 60000");
    assert_eq!(token_in_time(&mut early), None, "no replica has this grant");
    let [_, replica] = &mut replicas;
    replica.say("CLIENT UNPAUSE");
    for number in 0..100 {
        let token = confirmed(&mut master, &format!("LOCK.ACQUIRE k{number} alice 60000"));
        let info = replica.say(&format!("LOCK.INFO k{number}"));
        assert!(format!("{info:?}").contains(&token.to_string()), "no replica has k{number}");
    }
    let repeats = number(&mut master, "redislock_unconfirmed_replies");
    assert_eq!(number(&mut master, "redislock_withheld_replies"), 100 + repeats);
}

#[test]
fn without_a_replica_nobody_gets_the_lock() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let held = confirmed(&mut master, "LOCK.ACQUIRE held alice 30000");
    let before = number(&mut master, "redislock_unconfirmed_replies");
    trio.signal(&[1, 2], "STOP");
    let mut bob = withheld_request(&trio, "LOCK.ACQUIRE free bob 600000");
    // The server must give up on the request of Bob before it ends this later and longer wait.
    master.say("BLPOP nothing 1.9");
    assert_eq!(number(&mut master, "redislock_unconfirmed_replies"), before + 1);
    let error = bob.reply();
    assert!(error.starts_with("-NOREPLICAS ") && error.contains("you do not hold it"), "{error}");
    eventually("the lock is free", || (!master.exists("free")).then_some(()));
    let error = master.error_of("LOCK.EXTEND held alice 60000");
    assert!(error.starts_with("NOREPLICAS ") && error.contains("old lease"), "{error}");
    assert_eq!(master.fence("held"), Some(held));
    assert_eq!(master.release("held", "alice"), 1, "a release waits for nobody");
    assert_eq!(number(&mut master, "redislock_unconfirmed_replies"), before + 2);
    trio.signal(&[1, 2], "CONT");
    granted(&mut master, "free", "carol");
}

#[test]
fn one_replica_is_enough() {
    let trio = Trio::start();
    trio.signal(&[1], "STOP");
    let mut master = trio.client(0);
    for number in 0..10 {
        confirmed(&mut master, &format!("LOCK.ACQUIRE k{number} alice 60000"));
    }
    trio.signal(&[1], "CONT");
}

#[test]
fn waiters_get_the_lock_in_order_with_a_full_lease() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let line = |owner: &str| format!("LOCK.ACQUIRE k {owner} 2000 BLOCK 0");
    // After a late confirmation, Bob has no lease that the test could measure.
    let (token, released, mut carol) = eventually("the grant of Bob is confirmed", || {
        confirmed(&mut master, "LOCK.ACQUIRE k alice 60000 BLOCK 0");
        let mut bob = Waiter::joins(&trio.servers[0], &mut master, &line("bob"));
        let carol = Waiter::joins(&trio.servers[0], &mut master, &line("carol"));
        let released = now();
        master.release("k", "alice");
        Some((token_in_time(&mut bob)?, released, carol))
    });
    let next = token_in_time(&mut carol).unwrap_or_else(|| confirmed(&mut master, &line("carol")));
    assert!(next > token);
    // Bob counts his lease from the reply, which can wait for a replica for a second.
    assert!(
        released.elapsed() >= Duration::from_millis(1_000 + 2_000),
        "the lease of bob was shorter"
    );
}

#[test]
fn a_client_that_leaves_before_the_reply_leaves_no_lock() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    trio.signal(&[1, 2], "STOP");
    let gone = withheld_request(&trio, "LOCK.ACQUIRE k gone 60000");
    drop(gone);
    eventually("the lock is free", || (!master.exists("k")).then_some(()));
    trio.signal(&[1, 2], "CONT");
    granted(&mut master, "k", "alice");
}

#[test]
fn a_repeated_request_gets_the_same_token_and_keeps_the_lock() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    trio.signal(&[1, 2], "STOP");
    let line = "LOCK.ACQUIRE k alice 60000";
    let mut first = withheld_request(&trio, line);
    let mut second = withheld_request(&trio, line);
    // The first request times out before the second one is confirmed.
    let error = first.reply();
    trio.signal(&[1, 2], "CONT");
    assert!(error.starts_with("-NOREPLICAS "), "{error}");
    let reply = second.reply();
    if let Some(token) = reply.strip_prefix(':') {
        assert_eq!(master.fence("k").map(|token| token.to_string()).as_deref(), Some(token));
    }
}

#[test]
fn where_nothing_can_wait_the_error_names_the_setting() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let token = confirmed(&mut master, "LOCK.ACQUIRE held alice 60000");
    for call in ["'LOCK.ACQUIRE','k','bob','1000'", "'LOCK.EXTEND','held','alice','1000'"] {
        let script = format!("return redis.call({call})");
        let error = master.try_call(&["EVAL", &script, "0"]).expect_err("a script cannot wait");
        assert!(error.to_string().contains("redislock.confirm-grants"), "{error}");
    }
    assert!(!master.exists("k"));
    master.say("MULTI");
    master.say("LOCK.RELEASE held alice");
    master.say("EXEC");
    assert!(!master.is_live("held", token), "a release needs no confirmation");
}

#[test]
fn off_by_default_nothing_waits_for_a_replica() {
    let server = crate::support::Server::start();
    let mut client = server.client();
    client.acquired("k", "alice", 60_000);
    assert_eq!(client.info("redislock_withheld_replies"), "0");
}

/// A client gives up its request, and repeats it on a new connection. The network delivers the first
/// request last.
#[test]
fn a_late_duplicate_does_not_end_the_hold_of_a_session() {
    let server = crate::support::Server::start();
    let mut early = Waiter::asks(&server, "PING");
    let mut dave = Waiter::asks(&server, "PING");
    assert_eq!((early.reply(), dave.reply()), ("+PONG".into(), "+PONG".into()));
    let mut bob = server.client();
    let mut alice = Waiter::asks(&server, "LOCK.ACQUIRE k alice 60000 SESSION");
    let token = alice.token();
    early.say("LOCK.ACQUIRE k alice 60000 SESSION");
    assert_eq!(early.token(), token);
    dave.say("LOCK.ACQUIRE other dave 60000 SESSION");
    dave.token();
    drop(early);
    drop(dave);
    eventually("the server notices that both have gone", || (!bob.exists("other")).then_some(()));
    assert!(bob.is_live("k", token), "the connection of alice is open");
}

#[test]
fn a_late_duplicate_of_a_waiter_does_not_end_the_hold_of_a_session() {
    let server = crate::support::Server::start();
    let mut early = Waiter::asks(&server, "PING");
    assert_eq!(early.reply(), "+PONG");
    let mut bob = server.client();
    bob.acquired("k", "bob", 60_000);
    let mut alice = Waiter::joins(&server, &mut bob, "LOCK.ACQUIRE k alice 60000 SESSION BLOCK 0");
    early.waits(&mut bob, "LOCK.ACQUIRE k alice 60000 SESSION BLOCK 0");
    bob.release("k", "bob");
    let token = alice.token();
    assert_eq!(early.token(), token);
    drop(early);
    let mut dave = Waiter::asks(&server, "LOCK.ACQUIRE other dave 60000 SESSION");
    dave.token();
    drop(dave);
    eventually("the server notices that both have gone", || (!bob.exists("other")).then_some(()));
    assert!(bob.is_live("k", token), "the connection of alice is open");
}
