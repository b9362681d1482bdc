//! Tests that a short wait does not find a guard in its way that was dropped just before.

use super::nodes::{Nodes, client_on};
use super::support::{Proxy, Server};
use super::{KEY, LONG, SECOND, client_of, kind_of};
use redis_lock_client::{Error, ErrorKind, Lock, MemoryLocks};
use std::time::Duration;
use tokio::sync::Notify;

/// Drops a guard of `first`, and then a `run` of `second`. Each is followed by the other lock.
async fn take_turns(first: Lock, second: Lock, rounds: u32) {
    let turns = async move {
        for _ in 0..rounds {
            drop(first.try_acquire().await?);
            let has_begun = Notify::new();
            let work = async |_| {
                has_begun.notify_one();
                std::future::pending::<Result<(), Error>>().await
            };
            tokio::select! {
                result = second.run(work) => result?,
                () = has_begun.notified() => {}
            }
        }
        Ok::<_, Error>(())
    };
    // In a task, tokio starts the new request before it wakes the task of the old one.
    tokio::spawn(turns).await.expect("no panic").expect("a free lock");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_try_gets_the_lock_of_a_dropped_guard() {
    for nodes in Nodes::both(&[]) {
        let lock = client_on(nodes.ports()).lock(KEY).ttl(LONG).wait(Duration::ZERO);
        take_turns(lock.clone(), lock, 20).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_wait_gets_some_keys_of_a_dropped_guard() {
    let server = Server::start();
    for locks in [client_of(server.port()), MemoryLocks::new().client()] {
        let both = locks.locks(["other", KEY]).ttl(LONG).wait(Duration::from_micros(1));
        take_turns(locks.lock(KEY).ttl(LONG), both, 20).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_try_gets_the_lock_of_a_dropped_guard_from_a_distant_server() {
    let server = Server::start();
    let proxy = Proxy::with_delay(|_, _| std::thread::sleep(SECOND / 5));
    proxy.lead_to(server.port());
    let lock = client_of(proxy.port()).lock(KEY).ttl(LONG).wait(Duration::ZERO);
    take_turns(lock.clone(), lock, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_try_after_a_dropped_guard_respects_other_holders() {
    let server = Server::start();
    let lock = client_of(server.port()).lock(KEY).ttl(LONG);
    let _reader = lock.clone().shared().try_acquire().await.expect("a free lock");
    drop(lock.clone().shared().try_acquire().await.expect("a shared lock"));
    assert_eq!(kind_of(lock.try_acquire().await), Some(ErrorKind::NotAcquired));
}
