//! Tests how the client finds the master of a slot.

use super::support::cluster::{alone, pair};
use super::support::{Proxy, Server, catch_up, now};
use super::{LONG, SECOND, SHORT, WAIT, client_of, expect_waiters, kind_of, until};
use redis_lock_client::{Client as Locks, ErrorKind, Lock};
use std::time::Duration;

const KEY: &str = "foo";

fn lock(seeds: &[&Server], login: &str, keys: &[&str]) -> Lock {
    let address = |node: &&Server| format!("redis://{login}127.0.0.1:{}/", node.port());
    let client = Locks::cluster(seeds.iter().map(address)).expect("addresses");
    client.locks(keys).ttl(LONG).wait(WAIT)
}

/// A paused master keeps its connections open.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_leaves_a_master_that_hangs() {
    let (master, replica) = pair();
    let mut client = replica.client();
    master.client().acquired(KEY, "somebody", 60_000);
    let waiting = tokio::spawn(lock(&[&master, &replica], "", &[KEY]).acquire());
    expect_waiters(&mut master.client(), 1);
    catch_up(&mut master.client(), &mut client);
    master.signal("STOP");
    client.say("CLUSTER FAILOVER TAKEOVER");
    expect_waiters(&mut client, 1);
    client.release(KEY, "somebody");
    let guard = waiting.await.expect("no panic").expect("a grant");
    assert!(client.is_live(KEY, guard.token().get()));
    master.signal("CONT");
}

/// These users may run neither SSUBSCRIBE nor CLUSTER SLOTS.
#[tokio::test(flavor = "multi_thread")]
async fn users_with_narrow_acl_rules_wait_and_hear_of_a_loss() {
    let (server, mut client) = alone();
    let commands = "+lock.acquire +lock.extend +lock.release +lock.fence";
    for (rules, ttl) in [("", SHORT), ("&*:grants:* +subscribe +client|tracking", LONG)] {
        client.say(format!("ACL SETUSER app on >secret ~* {commands} {rules}").trim_end());
        client.acquired("a}b", "somebody", 60_000);
        let waiting = tokio::spawn(lock(&[&server], "app:secret@", &["a}b"]).ttl(ttl).acquire());
        expect_waiters(&mut client, 1);
        client.release("a}b", "somebody");
        let guard = waiting.await.expect("no panic").expect("a grant");
        client.say("DEL a}b");
        until("the holder hears of it", || guard.is_lost());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_and_releases_end_in_time_if_all_nodes_hang() {
    let (server, mut client) = alone();
    // The client must not learn the address behind the proxies.
    client.say("ACL SETUSER default -cluster|slots");
    // A search for a node that replies takes a quarter of a second for each of them.
    let nodes = [server.port(); 120].map(Proxy::to);
    let cluster = Locks::cluster(nodes.iter().map(|node| ("127.0.0.1", node.port())));
    for (key, locks) in [("one", cluster.expect("addresses")), ("two", client_of(nodes[0].port()))]
    {
        nodes.iter().for_each(|node| node.set_silent(false));
        let held = locks.lock(key).acquire().await.expect("a free lock");
        nodes.iter().for_each(|node| node.set_silent(true));
        let start = now();
        for wait in [Duration::ZERO, SECOND / 2, SECOND / 2] {
            let result = locks.lock(KEY).wait(wait).acquire().await;
            assert_eq!(kind_of(result), Some(ErrorKind::Unavailable));
        }
        assert_eq!(kind_of(held.release().await), Some(ErrorKind::Unavailable));
        assert!(start.elapsed() < SECOND * 20, "{:?}", start.elapsed());
    }
}
