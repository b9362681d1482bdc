//! Tests waits, and the options of a lock.

use super::support::Server;
use super::{KEY, LONG, SECOND, client_of, expect_waiters, kind_of, release, seat, until};
use redis_lock_client::{ErrorKind, Owner};

#[tokio::test(flavor = "multi_thread")]
async fn callers_of_one_client_get_the_lock_in_order() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    let mut guard = lock.acquire().await.expect("a free lock");
    let mut waiting = Vec::new();
    for count in 1..=5 {
        waiting.push(tokio::spawn(lock.acquire()));
        expect_waiters(&mut client, count);
    }
    for next in waiting {
        let token = guard.token();
        release(guard).await;
        guard = next.await.expect("no panic").expect("a grant");
        assert!(guard.token() > token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cooldown_follows_a_lease_that_expired() {
    let mut server = Server::start();
    let lock = seat(server.port()).ttl(SECOND * 3).cooldown(LONG);
    let guard = lock.acquire().await.expect("a free lock");
    server.signal("STOP");
    guard.lost().await;
    server.signal("CONT");
    let mut client = server.client();
    until("the lease expires", || client.fence(KEY).is_none());
    assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Lost));
    assert!(client.exists(KEY));
    server.assert_healthy();
}

/// After CANCEL, the server would refuse the owner for ten seconds.
#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_has_cancelled_a_wait_can_wait_again() {
    let server = Server::start();
    let lock = seat(server.port());
    let owner = Owner::new("work");
    let held = lock.acquire().await.expect("a free lock");
    for _ in 0..3 {
        let lock = lock.clone().owner(&owner);
        let wait = tokio::time::timeout(SECOND / 5, lock.acquire());
        assert!(wait.await.is_err(), "the lock is held");
    }
    release(held).await;
    release(lock.owner(&owner).wait(SECOND * 5).acquire().await.expect("a free lock")).await;
}

/// A blocked request needs CANCEL, so the client must end that refusal.
#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_has_cancelled_a_block_can_wait_again() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    let held = lock.acquire().await.expect("a free lock");
    let lock = lock.owner(&Owner::new("work"));
    // The first waiter has no subscription yet, and a busy machine can miss a block.
    let has_blocked = (0..20).any(|_| {
        let waiter = tokio::spawn(lock.acquire());
        expect_waiters(&mut client, 1);
        let has_blocked = (0..100).any(|_| {
            std::thread::sleep(SECOND / 200);
            client.text("INFO clients").contains("blocked_clients:1")
        });
        waiter.abort();
        expect_waiters(&mut client, 0);
        has_blocked
    });
    assert!(has_blocked);
    release(held).await;
    release(lock.wait(SECOND * 5).acquire().await.expect("a free lock")).await;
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
    release(guard).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_cannot_lock_a_key_twice() {
    let server = Server::start();
    let client = client_of(server.port());
    let owner = Owner::new("work");
    let lock = |keys: &[&str]| client.locks(keys).owner(&owner);
    let both = lock(&["a", "b"]).acquire().await.expect("free locks");
    for keys in [&["a"][..], &["b"], &["b", "a"]] {
        assert_eq!(
            kind_of(lock(keys).try_acquire().await),
            Some(ErrorKind::NotAcquired),
            "{keys:?}"
        );
    }
    release(both).await;
    release(lock(&["b"]).acquire().await.expect("a free lock")).await;
}
