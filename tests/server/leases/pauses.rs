//! Tests leases that expire while writes are paused. The server aborts if a module replicates
//! anything while writes are paused.

use crate::support::eventually::within;
use crate::support::{Server, eventually, replica_of};
use std::time::Duration;

#[test]
fn the_key_of_a_lease_that_expires_in_a_pause_is_deleted_after_it() {
    let mut server = Server::start();
    let mut client = server.client();
    client.acquire_and_pause("k", "alice", 50);
    eventually("the lease expires", || client.fence("k").is_none().then_some(()));
    let deleted = within(Duration::from_millis(200), || (!client.exists("k")).then_some(()));
    assert_eq!(deleted, None, "the key was deleted during the pause");
    client.say("CLIENT UNPAUSE");
    eventually("the key is deleted", || (!client.exists("k")).then_some(()));

    client.acquired("k", "alice", 50);
    client.say("CLIENT PAUSE 300 ALL");
    eventually("the key is deleted", || (!client.exists("k")).then_some(()));
    server.assert_healthy();
}

#[test]
fn leases_may_expire_during_a_failover() {
    let mut master = Server::start();
    let mut replica = replica_of(&master, &[]);
    let mut on_master = master.client();
    let mut on_replica = replica.client();
    for number in 0..2_000 {
        on_master.acquired(&format!("k{number}"), "alice", 20 + number / 4);
    }
    let kept = on_master.acquired("kept", "alice", 60_000);
    on_master.say("FAILOVER TIMEOUT 10000");
    eventually("the roles change", || (on_replica.info("role") == "master").then_some(()));
    eventually("all short leases expire", || (on_replica.number("DBSIZE") == 1).then_some(()));
    assert_eq!(on_replica.fence("kept"), Some(kept));
    on_replica.wait_for("redislock_quarantine_cause", "none");
    assert!(on_replica.acquired("new", "bob", 60_000) > kept);
    master.assert_healthy();
    replica.assert_healthy();
}

#[test]
fn leases_may_expire_during_a_shutdown() {
    let mut master = Server::with(&["shutdown-timeout 2", "repl-timeout 600"]);
    let replica = replica_of(&master, &[]);
    let mut on_master = master.client();
    // During a shutdown, the master waits for the stopped replica before it exits.
    replica.signal("STOP");
    for number in 0..200 {
        on_master.acquired(&format!("k{number}"), "alice", 100 + number * 5);
    }
    let _ = on_master.try_call(&["SHUTDOWN", "NOSAVE"]);
    let log = eventually("the server ends", || {
        let log = master.log();
        (log.contains("ready to exit") || log.contains("BUG REPORT")).then_some(log)
    });
    replica.signal("CONT");
    assert!(!log.contains("BUG REPORT"), "the server crashed");
    master.kill();
}
