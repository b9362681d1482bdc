//! Tests a client that uses the program's connection manager.

use super::support::Server;
use super::updates::count;
use super::{
    KEY, LONG, SECOND, WAIT, calls_of, confirm_without_replicas, expect_waiters, kind_of, release,
    until,
};
use redis_lock_client::{Client, ErrorKind};

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_waits_writes_and_hears_of_a_loss_on_its_one_connection() {
    let server = Server::start();
    let mut client = server.client();
    let redis = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let manager = redis.get_connection_manager().await.expect("a connection");
    let connections = client.info("total_connections_received");
    let lock = Client::from_manager(manager).lock(KEY).ttl(LONG);

    let first = lock.acquire().await.expect("a free lock");
    assert_eq!(kind_of(lock.clone().wait(SECOND).acquire().await), Some(ErrorKind::NotAcquired));
    expect_waiters(&mut client, 0);
    let second = tokio::spawn(lock.acquire());
    expect_waiters(&mut client, 1);
    assert_eq!(first.guard::<i64>(&redis::Cmd::incr("count", 1)).await.expect("held"), 1);
    assert_eq!(first.guard::<Option<i64>>(&redis::Cmd::get("missing")).await.expect("held"), None);
    first.commit::<()>(&[redis::Cmd::incr("count", 1)], None).await.expect("held");
    // Without a replica, the server confirms no grant. The waiter must ask again.
    confirm_without_replicas(&mut client);
    // In a script, the release does not wait.
    let script = "return redis.call('LOCK.RELEASE', KEYS[1], ARGV[1])";
    client.call(&["EVAL", script, "1", KEY, first.owner().as_str()]);
    until("a second pick-up", || {
        client.info("redislock_withheld_replies").parse().unwrap_or(0) > 1
    });
    client.say("CONFIG SET redislock.confirm-grants no");
    let second = second.await.expect("no panic").expect("a grant");
    client.say("DEL seat:42");
    tokio::time::timeout(WAIT, second.lost()).await.expect("the loss is noticed");
    release(lock.acquire().await.expect("a free lock")).await;
    assert_eq!(client.info("total_connections_received"), connections);
    assert_eq!(kind_of(lock.session().acquire().await), Some(ErrorKind::InvalidInput));
}

#[tokio::test]
async fn a_manager_takes_both_shortcuts_of_an_update() {
    let server = Server::start();
    let mut client = server.client();
    client.say("SET count 4");
    let redis = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let manager = redis.get_connection_manager().await.expect("a connection");
    count(&Client::from_manager(manager).lock(KEY)).await.expect("a free lock");
    assert_eq!(["lock.guard", "lock.release"].map(|name| calls_of(&mut client, name)), [1, 0]);
    assert_eq!((client.text("GET count").as_str(), client.exists(KEY)), ("5", false));
}
