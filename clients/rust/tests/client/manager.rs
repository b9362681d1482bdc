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
