//! Tests how the client finds the master of a slot.

use super::proxy::Proxy;
use super::support::cluster::{alone, give, migrate, open, pair, two};
use super::support::{Server, catch_up, eventually, now};
use super::{TTL, WAIT, acquire_later, expect_waiters, kind_of};
use redis_lock_client::{Client as Locks, ErrorKind, Lock};
use std::time::Duration;

/// A key whose slot migrates in the tests.
const KEY: &str = "foo";
const SLOT: u32 = 12_182;
/// A key whose slot does not migrate.
const OTHER: &str = "bar";

fn lock(seeds: &[&Server], login: &str, key: &str) -> Lock {
    let address = |node: &&Server| format!("redis://{login}127.0.0.1:{}/", node.port());
    let client = Locks::cluster(seeds.iter().map(address)).expect("addresses");
    client.lock(key).ttl(TTL * 20).wait(WAIT)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_follows_its_key_during_a_migration() {
    let (one, two) = two();
    let guard = lock(&[&one], "", KEY).acquire().await.expect("a free lock");
    open(SLOT, &mut one.client(), &mut two.client());
    migrate(KEY, &mut one.client(), &two);
    guard.release().await.expect("the old node redirects with ASK");
}

/// A paused master keeps its connections open.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_leaves_a_master_that_hangs() {
    let (master, replica) = pair();
    let mut client = replica.client();
    master.client().acquired(KEY, "somebody", 60_000);
    let waiting = acquire_later(lock(&[&master, &replica], "", KEY));
    expect_waiters(&mut master.client(), 1);
    catch_up(&mut master.client(), &mut client);
    master.signal("STOP");
    client.say("CLUSTER FAILOVER TAKEOVER");
    expect_waiters(&mut client, 1);
    client.release(KEY, "somebody");
    assert!(client.is_live(KEY, waiting.await.expect("no panic").token().get()));
    master.signal("CONT");
}

/// Earlier versions of docs/OPERATIONS.md allow neither SSUBSCRIBE nor CLUSTER SLOTS.
#[tokio::test(flavor = "multi_thread")]
async fn users_with_earlier_acl_rules_wait_and_hear_of_a_loss() {
    let (server, mut client) = alone();
    let commands = "+lock.acquire +lock.extend +lock.release +lock.fence";
    for (rules, ttl) in [("", TTL * 3), ("&*:grants:* +subscribe +client|tracking", WAIT * 10)] {
        client.say(format!("ACL SETUSER app on >secret ~* {commands} {rules}").trim_end());
        client.acquired("a}b", "somebody", 60_000);
        let waiting = acquire_later(lock(&[&server], "app:secret@", "a}b").ttl(ttl));
        expect_waiters(&mut client, 1);
        client.release("a}b", "somebody");
        let guard = waiting.await.expect("no panic");
        client.say("DEL a}b");
        eventually("the holder hears of it", || guard.is_lost().then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn several_keys_of_one_slot_are_locked_together() {
    let (one, two) = two();
    let (mut client_one, mut client_two) = (one.client(), two.client());
    open(SLOT, &mut client_one, &mut client_two);
    give(SLOT, &mut client_one, &mut client_two);
    let address = format!("redis://127.0.0.1:{}/", one.port());
    let locks = Locks::cluster([address]).expect("an address");
    let lock = locks.locks(["{foo}:one", "{foo}:two"]).wait(WAIT);
    let guard = lock.acquire().await.expect("free locks");
    assert_eq!(client_two.fence("{foo}:two"), Some(guard.token().get()));
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_and_releases_end_in_time_if_all_nodes_hang() {
    let (server, _) = alone();
    let nodes = Proxy::to_each([server.port(); 6]).await;
    let address = |node: &Proxy| format!("redis://127.0.0.1:{}/", node.port());
    let client = Locks::cluster(nodes.iter().map(address)).expect("addresses");
    let held = client.lock(OTHER).acquire().await.expect("a free lock");
    drop(client.lock(KEY).acquire().await.expect("a free lock"));
    nodes.iter().for_each(|node| node.set_silent(true));
    for wait in [Duration::ZERO, TTL / 2, TTL / 2] {
        let start = now();
        let result = client.lock(KEY).wait(wait).acquire().await;
        assert_eq!(kind_of(result), Some(ErrorKind::Unavailable));
        assert!(start.elapsed() < TTL * 3, "{wait:?}: {:?}", start.elapsed());
    }
    let start = now();
    assert_eq!(kind_of(held.release().await), Some(ErrorKind::Unavailable));
    assert!(start.elapsed() < TTL * 5, "{:?}", start.elapsed());
}
