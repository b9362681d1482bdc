//! Tests CLUSTER FAILOVER while clients wait and leases expire.

use crate::support::cluster::{is_ready, pair};
use crate::support::{Client, Waiter, catch_up, eventually};
use std::collections::BTreeSet;

#[test]
fn waiters_get_an_error_in_a_failover_and_holders_stay() {
    let (mut master, mut replica) = pair();
    let mut on_master = master.client();
    let mut on_replica = replica.client();
    let held = on_master.acquired("held", "holder", 60_000);
    let request = "LOCK.ACQUIRE held a 60000 BLOCK 0";
    let mut waiter = Waiter::joins(&master, &mut on_master, request);
    // Fifty clients hold the lock for 15 ms each, so leases expire before, during and after the
    // failover.
    on_master.acquired("k", "holder", 50);
    let mut short: Vec<Waiter> = (0..50)
        .map(|number| Waiter::asks(&master, &format!("LOCK.ACQUIRE k w{number} 15 BLOCK 0")))
        .collect();
    on_replica.say("CLUSTER FAILOVER");
    eventually("the roles change", || (on_replica.info("role") == "master").then_some(()));

    // Some server versions send MOVED to waiters before the module can send UNBLOCKED.
    let is_error = |reply: &str| reply.starts_with("-UNBLOCKED ") || reply.starts_with("-MOVED ");
    let reply = waiter.reply();
    assert!(is_error(&reply), "{reply}");
    let mut tokens = BTreeSet::new();
    for waiter in &mut short {
        let reply = waiter.reply();
        match reply.strip_prefix(':').and_then(|token| token.parse::<i64>().ok()) {
            Some(token) => assert!(tokens.insert(token), "two grants have the token {token}"),
            None => assert!(is_error(&reply), "{reply}"),
        }
    }
    let last = tokens.last().copied().unwrap_or_default();
    eventually("the new master serves", || is_ready(&mut on_replica));
    on_replica.wait_for("redislock_quarantine_cause", "none");
    assert_eq!(on_replica.fence("held"), Some(held));
    let token = eventually("the short leases expire", || on_replica.acquire("k", "new", 60_000));
    assert!(token > last, "{token} after {last}");
    assert_eq!(on_replica.release("held", "holder"), 1);
    master.assert_healthy();
    replica.assert_healthy();
}

#[test]
fn a_restarted_replica_keeps_the_wait_queues() {
    let (master, mut replica) = pair();
    let mut on_master = master.client();
    let mut on_replica = replica.client();
    on_master.say("CONFIG SET redislock.replicate-queue yes");
    on_master.acquired("k", "holder", 600_000);
    for owner in ["anna", "bert"] {
        on_master.say(&format!("LOCK.ACQUIRE k {owner} 600000 QUEUE 600000"));
    }
    catch_up(&mut on_master, &mut on_replica);
    on_replica.say("SAVE");
    replica.crash();
    let mut on_replica = replica.client();
    let field = |client: &mut Client, name, value| (client.info(name) == value).then_some(());
    eventually("the link is up", || field(&mut on_replica, "master_link_status", "up"));
    assert_eq!(on_replica.info("redislock_queued"), "2");
}

/// At first, a restarted replica reports that it is a master.
#[test]
fn a_restarted_replica_begins_no_quarantine() {
    let (_master, mut replica) = pair();
    replica.configure(&["redislock.quarantine yes"]);
    replica.crash();
    let mut client = replica.client();
    eventually("the link is up", || (client.info("master_link_status") == "up").then_some(()));
    assert!(!replica.log().contains("quarantine"), "{}", replica.log());
}
