//! Tests a client that uses the program's connection manager.

use super::support::{Server, eventually};
use super::{KEY, TTL, WAIT, kind_of};
use redis_lock_client::{Client, ErrorKind};

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_waits_writes_and_hears_of_a_loss_on_its_one_connection() {
    let server = Server::start();
    let mut client = server.client();
    let redis = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let manager = redis.get_connection_manager().await.expect("a connection");
    let connections = client.info("total_connections_received");
    let lock = Client::from_manager(manager).lock(KEY).ttl(TTL * 1_000);
    let mut expect_queued = |count: &str| {
        eventually("the queue", || (client.info("redislock_queued") == count).then_some(()));
    };

    let first = lock.acquire().await.expect("a free lock");
    assert_eq!(kind_of(lock.clone().wait(TTL / 5).acquire().await), Some(ErrorKind::NotAcquired));
    expect_queued("0");
    let second = tokio::spawn(lock.acquire());
    expect_queued("1");
    assert_eq!(first.guard::<i64>(&redis::Cmd::incr("count", 1)).await.expect("held"), 1);
    first.release().await.expect("the lock is held");
    let second = second.await.expect("no panic").expect("a grant");
    client.say("DEL seat:42");
    tokio::time::timeout(WAIT, second.lost()).await.expect("the loss is noticed");
    assert_eq!(client.info("total_connections_received"), connections);
    assert_eq!(kind_of(lock.session().acquire().await), Some(ErrorKind::InvalidInput));
}

/// Without a replica, the server confirms no grant.
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_outlasts_refused_pick_ups() {
    let server = Server::start();
    let mut client = server.client();
    let redis = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let manager = redis.get_connection_manager().await.expect("a connection");
    client.acquired(KEY, "other", 600_000);
    let lock = Client::from_manager(manager).lock(KEY).ttl(TTL * 1_000).wait(WAIT);
    let waiter = tokio::spawn(lock.acquire());
    eventually("the queue", || (client.info("redislock_queued") == "1").then_some(()));
    client.say("CONFIG SET redislock.confirm-grants yes");
    client.release(KEY, "other");
    eventually("a second pick-up", || {
        client.info("redislock_withheld_replies").parse().ok().filter(|&count: &u64| count > 1)
    });
    client.say("CONFIG SET redislock.confirm-grants no");
    let guard = waiter.await.expect("no panic").expect("a grant");
    assert!(client.is_live(KEY, guard.token().get()));
}
