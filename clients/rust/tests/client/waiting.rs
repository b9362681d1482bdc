//! Tests that clients get the lock in order, and keep waiting after a broken connection.

use super::proxy::Proxy;
use super::support::{Server, eventually, now, pass};
use super::{KEY, TTL, acquire_later, client_of, expect_waiters, kind_of, seat};
use redis_lock_client::{ErrorKind, Owner};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn callers_of_one_client_get_the_lock_in_order() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port()).ttl(TTL * 20);
    let mut guard = lock.acquire().await.expect("a free lock");
    let mut waiting = Vec::new();
    for count in 1..=5 {
        waiting.push(acquire_later(lock.clone()));
        expect_waiters(&mut client, count);
    }
    for next in waiting {
        let token = guard.token();
        guard.release().await.expect("the lock is held");
        guard = next.await.expect("no panic");
        assert!(guard.token() > token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_that_times_out_leaves_the_queue() {
    let server = Server::start();
    let mut client = server.client();
    let held = client.acquired(KEY, "somebody", 60_000);
    let lock = seat(server.port()).wait(Duration::from_millis(300));
    let start = now();
    let error = lock.acquire().await.expect_err("somebody holds the lock");
    assert!(now() - start >= Duration::from_millis(300));
    assert_eq!(error.kind(), ErrorKind::NotAcquired);
    expect_waiters(&mut client, 0);
    assert_eq!(client.fence(KEY), Some(held));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_continues_after_its_connection_was_killed() {
    let server = Server::start();
    let mut client = server.client();
    client.acquired(KEY, "somebody", 60_000);
    let waiting = acquire_later(seat(server.port()));
    expect_waiters(&mut client, 1);
    client.say("CLIENT KILL USER default SKIPME yes");
    assert_eq!(client.release(KEY, "somebody"), 1);
    let guard = waiting.await.expect("no panic");
    assert_eq!(client.fence(KEY), Some(guard.token().get()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_whose_reply_was_lost_keeps_its_token() {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port()).await;
    proxy.lose_replies("LOCK.ACQUIRE", 1);
    let guard = seat(proxy.port()).acquire().await.expect("a free lock");
    assert_eq!(proxy.lost_replies(), 1);
    assert_eq!(client.fence(KEY), Some(guard.token().get()));
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_and_limited_locks_have_several_holders() {
    let server = Server::start();
    let reader = seat(server.port()).shared();
    let readers = [reader.try_acquire().await, reader.try_acquire().await];
    assert!(readers.iter().all(Result::is_ok));
    let writer = seat(server.port()).try_acquire().await;
    assert_eq!(kind_of(writer), Some(ErrorKind::NotAcquired));

    let pool = client_of(server.port()).lock("printers").limit(2);
    let printers = [pool.try_acquire().await, pool.try_acquire().await];
    assert!(printers.iter().all(Result::is_ok));
    assert_eq!(kind_of(pool.try_acquire().await), Some(ErrorKind::NotAcquired));
}

#[tokio::test(flavor = "multi_thread")]
async fn several_keys_are_acquired_extended_and_released_together() {
    let server = Server::start();
    let mut client = server.client();
    let accounts = client_of(server.port()).locks(["one", "two"]).ttl(TTL);
    let guard = accounts.acquire().await.expect("free locks");
    let token = Some(guard.token().get());
    pass(TTL * 2);
    assert_eq!([client.fence("one"), client.fence("two")], [token, token]);
    guard.release().await.expect("the locks are held");
    let guard = accounts.acquire().await.expect("free locks");
    client.say("DEL two");
    guard.lost().await;
    drop(guard);
    eventually("the other lock is released", || (!client.exists("one")).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cooldown_follows_a_lease_that_expired() {
    let mut server = Server::start();
    let lock = seat(server.port()).cooldown(TTL * 1_000);
    let guard = lock.acquire().await.expect("a free lock");
    server.signal("STOP");
    guard.lost().await;
    server.signal("CONT");
    let mut client = server.client();
    eventually("the lease expires", || client.fence(KEY).is_none().then_some(()));
    assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Lost));
    assert!(client.exists(KEY));
    server.assert_healthy();
}

/// After CANCEL, the server would refuse the owner for ten seconds.
#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_has_cancelled_a_wait_can_wait_again() {
    let server = Server::start();
    let lock = seat(server.port()).ttl(TTL * 1_000);
    let owner = Owner::new("work");
    let held = lock.acquire().await.expect("a free lock");
    for _ in 0..3 {
        let lock = lock.clone().owner(&owner);
        let wait = tokio::time::timeout(TTL / 5, lock.acquire());
        assert!(wait.await.is_err(), "the lock is held");
    }
    held.release().await.expect("the lock is held");
    let start = now();
    let guard = lock.owner(&owner).acquire().await.expect("a free lock");
    guard.release().await.expect("the lock is held");
    assert!(start.elapsed() < TTL * 5, "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_drops_its_guard_gets_a_new_hold() {
    let server = Server::start();
    let lock = seat(server.port()).owner(&Owner::new("work"));
    let mut guard = lock.acquire().await.expect("a free lock");
    for _ in 0..20 {
        let token = guard.token();
        drop(guard);
        guard = lock.acquire().await.expect("a free lock");
        assert!(guard.token() > token);
    }
    guard.release().await.expect("the lock is held");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_cannot_lock_a_key_twice() {
    let server = Server::start();
    let (client, owner) = (client_of(server.port()), Owner::new("work"));
    let lock = |keys: &[&str]| client.locks(keys).owner(&owner).wait(TTL / 5);
    let both = lock(&["a", "b"]).acquire().await.expect("free locks");
    for keys in [&["a"][..], &["b"], &["b", "a"]] {
        assert_eq!(kind_of(lock(keys).acquire().await), Some(ErrorKind::NotAcquired), "{keys:?}");
    }
    both.release().await.expect("the locks are held");
    lock(&["b"]).acquire().await.expect("a free lock").release().await.expect("the lock is held");
}
