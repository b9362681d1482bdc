//! Tests locks that are made from a hold.

use super::support::Server;
use super::{KEY, LONG, client_of, kind_of, release};
use redis_lock_client::ErrorKind;

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_all_enclosing_holds_are_refused() {
    let server = Server::start();
    let outer = client_of(server.port()).lock(KEY).name("booking").acquire().await.expect("free");
    let inner = outer.lock("inner").acquire().await.expect("a free lock");
    assert_eq!(inner.owner(), outer.owner());
    assert!(inner.owner().as_str().contains(":booking:"));
    assert_eq!(kind_of(inner.locks(["other", KEY]).acquire().await), Some(ErrorKind::Nested));
    release(outer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_locks_nest_until_the_limit_is_used_up() {
    let server = Server::start();
    let outer = client_of(server.port()).lock(KEY).limit(2).acquire().await.expect("a free lock");
    let inner = outer.lock(KEY).shared().acquire().await.expect("room for two");
    assert_eq!(kind_of(inner.lock(KEY).shared().acquire().await), Some(ErrorKind::Nested));
    release(inner).await;
    release(outer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_locks_of_one_hold_exclude_each_other() {
    let server = Server::start();
    let outer = client_of(server.port()).lock(KEY).acquire().await.expect("a free lock");
    let inner = outer.lock("inner").at_least(LONG);
    let first = inner.acquire().await.expect("a free lock");
    assert_eq!(kind_of(inner.try_acquire().await), Some(ErrorKind::NotAcquired));
    release(first).await;
    assert_eq!(kind_of(inner.try_acquire().await), Some(ErrorKind::NotAcquired));
}
