//! A cluster grants no locks while it is down.

use crate::support::cluster::{alone_with, is_ready};
use crate::support::eventually::within;
use crate::support::resp::Wire;
use crate::support::{Client, Server, Waiter, eventually};
use std::time::Duration;

/// Starts a cluster with a single server. The cluster is down while any slot is unassigned.
fn alone() -> (Server, Client) {
    alone_with(&["cluster-require-full-coverage yes", "cluster-node-timeout 1000"])
}

/// When a cluster goes down, some server versions send CLUSTERDOWN to the waiters. Other versions
/// let the clients wait.
#[test]
fn nothing_is_granted_while_the_cluster_is_down() {
    let (mut server, mut client) = alone();
    // The locks `expires` and `broken` both become free during the outage.
    client.acquired("expires", "holder", 60_000);
    client.acquired("broken", "holder", 60_000);
    let waiters: Vec<(&str, Waiter)> = ["expires", "broken", "broken"]
        .iter()
        .enumerate()
        .map(|(number, &key)| {
            let request = format!("LOCK.ACQUIRE {key} w{number} 60000 BLOCK 0");
            (key, Waiter::joins(&server, &mut client, &request))
        })
        .collect();
    for line in ["MULTI", "LOCK.EXTEND expires holder 500 EXACT", "CLUSTER DELSLOTS 0", "EXEC"] {
        client.say(line);
    }
    eventually("the cluster is down", || is_ready(&mut client).is_none().then_some(()));
    eventually("the lease expires", || {
        let list = format!("{:?}", client.say("LOCK.LIST 0 MATCH expires"));
        (!list.contains("holder")).then_some(())
    });
    client.say("FLUSHALL");
    let granted =
        within(Duration::from_millis(1_500), || (client.number("DBSIZE") > 0).then_some(()));
    assert_eq!(granted, None);

    let (still_waiting, told): (Vec<_>, Vec<_>) =
        waiters.into_iter().partition(|(_, waiter)| waiter.is_silent());
    for (_, mut waiter) in told {
        let reply = waiter.reply();
        assert!(reply.starts_with("-CLUSTERDOWN "), "{reply}");
    }
    client.say("CLUSTER ADDSLOTS 0");
    for (key, mut waiter) in still_waiting {
        // A slow server can turn a waiter away in the last moment of the outage.
        let reply = waiter.reply();
        if !reply.starts_with("-CLUSTERDOWN ") {
            assert!(reply.starts_with(':'), "{reply}");
            client.say(&format!("DEL {key}"));
        }
    }
    client.acquired("expires", "new", 60_000);
    server.assert_healthy();
}

/// Returns the reply to a wait whose lock becomes free while the cluster is down.
fn reply_at_the_timeout(setting: &str) -> String {
    let (server, mut client) = alone();
    client.say(&format!("CONFIG SET {setting}"));
    client.acquired("k", "holder", 60_000);
    let mut waiter = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k waiter 60000 BLOCK 4000");
    for line in ["MULTI", "LOCK.EXTEND k holder 500 EXACT", "CLUSTER DELSLOTS 0", "EXEC"] {
        client.say(line);
    }
    waiter.reply()
}

/// Redis ends such a wait by itself. On Valkey, the module replies at the timeout.
#[test]
fn a_wait_for_a_free_lock_ends_with_clusterdown() {
    let reply = reply_at_the_timeout("cluster-allow-reads-when-down no");
    assert_eq!(reply, "-CLUSTERDOWN The cluster is down");
}

#[test]
fn a_wait_for_a_free_lock_ends_with_clusterdown_although_reads_are_allowed() {
    let reply = reply_at_the_timeout("cluster-allow-reads-when-down yes");
    assert!(reply.starts_with("-CLUSTERDOWN The cluster is down"), "{reply}");
}

/// If the server ends a wait with CLUSTERDOWN, the client loses its position in the wait queue.
#[test]
fn a_waiter_that_the_server_turned_away_is_never_granted() {
    let (mut server, mut client) = alone();
    client.acquired("a", "holder", 60_000);
    client.acquired("b", "holder", 60_000);
    let mut waiter = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE a waiter 60000 BLOCK 0");
    client.say("CLUSTER DELSLOTS 0");
    let told = within(Duration::from_millis(3_000), || (!waiter.is_silent()).then_some(()));
    client.say("CLUSTER ADDSLOTS 0");
    eventually("the cluster is up", || is_ready(&mut client));
    if told.is_some() {
        assert!(waiter.reply().starts_with("-CLUSTERDOWN "));
        waiter.waits(&mut client, "LOCK.ACQUIRE b waiter 60000 BLOCK 0");
        client.release("a", "holder");
        client.acquired("a", "new", 60_000);
        assert!(waiter.is_silent(), "it waits for the other lock");
        client.release("b", "holder");
    } else {
        client.release("a", "holder");
    }
    waiter.token();
    server.assert_healthy();
}

/// Takes the cluster down for a moment. A client whose wait ends with CLUSTERDOWN can run its next
/// command at once, because the cluster is up again.
fn go_down_and_up(server: &Server, client: &mut Client) {
    let mut wire = Wire::connect(server.port());
    // The server ends waits in its periodic check of clients, which now runs once a second. The
    // server updates `lru_clock` at the same time. The next check is due during the transaction, so
    // the client gets CLUSTERDOWN just before the cluster is up again.
    client.say("CONFIG SET hz 1");
    let before = client.info("lru_clock");
    eventually("a second has passed", || (client.info("lru_clock") != before).then_some(()));
    client.say("CLUSTER DELSLOTS 0");
    wire.send(b"MULTI\r\nDEBUG SLEEP 1.1\r\nCLUSTER ADDSLOTS 0\r\nEXEC\r\n").expect("it listens");
    (0..4).for_each(|_| drop(wire.reply().expect("a reply")));
    client.say("CONFIG SET hz 10");
    eventually("the cluster is up", || is_ready(client));
}

/// If Redis 8.2 ends a wait with CLUSTERDOWN, the client's next command can run before the module
/// learns that the wait has ended.
#[test]
fn a_waiter_that_the_server_turned_away_can_wait_again_at_once() {
    let (mut server, mut client) = alone();
    client.acquired("a", "holder", 60_000);
    client.acquired("b", "holder", 60_000);
    let mut waiter = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE a waiter 60000 BLOCK 0");
    waiter.say("LOCK.ACQUIRE b waiter 60000 BLOCK 0");
    go_down_and_up(&server, &mut client);
    let is_told = within(Duration::from_millis(300), || (!waiter.is_silent()).then_some(()));
    client.release("a", "holder");
    let first = waiter.reply();
    assert_eq!(first.starts_with("-CLUSTERDOWN "), is_told.is_some(), "{first}");
    client.release("b", "holder");
    let second = waiter.token();
    assert_eq!(client.fence("b"), Some(second));
    server.assert_healthy();
}

/// Two clients wait for the lock `a`. As soon as both waits have ended, one client requests the
/// lock `b`, and the other client releases `b`.
#[test]
fn a_waiter_that_the_server_turned_away_keeps_the_next_lock() {
    let (mut server, mut client) = alone();
    client.acquired("a", "holder", 60_000);
    client.acquired("b", "holder", 60_000);
    let [mut waiter, mut other] = ["waiter", "other"].map(|owner| {
        let request = format!("LOCK.ACQUIRE a {owner} 60000 SHARED BLOCK 0");
        Waiter::joins(&server, &mut client, &request)
    });
    waiter.say("LOCK.ACQUIRE b waiter 60000 BLOCK 0");
    other.say("LOCK.RELEASE b holder");
    go_down_and_up(&server, &mut client);
    client.release("a", "holder");
    waiter.reply();
    let token = waiter.token();
    assert_eq!(client.acquire("b", "new", 60_000), None);
    assert_eq!(client.fence("b"), Some(token));
    server.assert_healthy();
}
