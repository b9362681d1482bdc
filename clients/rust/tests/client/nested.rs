//! Tests locks that are made from a hold.

use super::support::Server;
use super::{KEY, LONG, WAIT, client_of, kind_of, release, seat};
use redis_lock_client::{Error, ErrorKind};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_nested_lock_shares_the_owner_only_without_a_sibling() -> Result<(), Error> {
    let server = Server::start();
    let outer = seat(server.port()).acquire().await?;
    let first = outer.lock("first").at_least(LONG).acquire().await?;
    let sibling = outer.lock("sibling").acquire().await?;
    let inner = first.lock("inner").acquire().await?;
    let shares = [&first, &sibling, &inner].map(|it| it.owner() == outer.owner());
    assert_eq!(shares, [true, false, true]);

    // Neither the rest of `at_least` nor a request that has failed counts as a sibling.
    inner.release_within(WAIT).await?;
    first.release_within(WAIT).await?;
    assert_eq!(kind_of(outer.lock("sibling").try_acquire().await), Some(ErrorKind::NotAcquired));
    assert_eq!(outer.lock("next").acquire().await?.owner(), outer.owner());
    Ok(())
}
