//! Tests that errors name the server, the cause and the solution.

use super::support::server::free_port;
use super::support::{Server, now};
use super::{KEY, TTL, WAIT, client_of, kind_of, seat};
use redis_lock_client::{Client, ErrorKind};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn refused_requests_are_errors_of_the_server() {
    let server = Server::start();
    let mut client = server.client();
    client.say("CONFIG SET redislock.max-queued 1");
    client.acquired(KEY, "somebody", 60_000);
    client.say("LOCK.ACQUIRE seat:42 first 60000 QUEUE 60000");
    assert_eq!(kind_of(seat(server.port()).acquire().await), Some(ErrorKind::QueueFull));

    client.say("SET other text");
    let error = client_of(server.port()).lock("other").try_acquire().await.expect_err("a string");
    assert_eq!(error.kind(), ErrorKind::NotAcquired);
    assert!(error.to_string().contains("WRONGTYPE"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_in_a_circle_are_a_deadlock() {
    let server = Server::start();
    let client = client_of(server.port());
    let one = client.lock("one").acquire().await.expect("a free lock");
    let two = client.lock("two").acquire().await.expect("a free lock");
    let lock = client.lock("two").owner(one.owner());
    let waiting =
        tokio::spawn(async move { lock.acquire().await.expect("a grant").release().await });
    super::expect_waiters(&mut server.client(), 1);
    let refused = client.lock("one").owner(two.owner()).acquire().await;
    assert_eq!(kind_of(refused), Some(ErrorKind::Deadlock));
    two.release().await.expect("the lock is held");
    waiting.await.expect("no panic").expect("the lock is held");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_server_acquire_fails_at_once() {
    let port = free_port();
    let error = seat(port).try_acquire().await.expect_err("no server");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert_eq!(error.server(), Some(format!("127.0.0.1:{port}").as_str()));
    let start = now();
    assert_eq!(kind_of(seat(port).wait(WAIT).acquire().await), Some(ErrorKind::Unavailable));
    assert!(start.elapsed() < WAIT / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hangs_causes_a_timeout() {
    let server = Server::start();
    let lock = seat(server.port());
    lock.try_acquire().await.expect("a free lock").release().await.expect("the lock is held");
    server.signal("STOP");
    let start = now();
    assert_eq!(kind_of(lock.try_acquire().await), Some(ErrorKind::Unavailable));
    assert!(start.elapsed() < TTL * 5);
    server.signal("CONT");
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_outside_their_range_are_errors() {
    let port = free_port();
    // A typical mistake is a ttl of 5 milliseconds instead of 5 seconds.
    let error = seat(port).ttl(Duration::from_millis(5)).acquire().await.expect_err("too short");
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert!(error.to_string().contains("Duration::from_secs(5)"), "{error}");
    for lock in [seat(port).limit(0), client_of(port).locks::<&str>([])] {
        assert_eq!(kind_of(lock.acquire().await), Some(ErrorKind::InvalidInput));
    }
    assert_eq!(kind_of(Client::open("localhost")), Some(ErrorKind::InvalidInput));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_fails_at_once() {
    let server = Server::start();
    server.client().say("ACL SETUSER somebody on >right ~* +@all");
    let lock = |password: &str| {
        let address = format!("redis://somebody:{password}@127.0.0.1:{}/", server.port());
        Client::open(address).expect("an address").lock(KEY)
    };
    drop(lock("right").acquire().await.expect("a free lock"));
    // If the client retried after a wrong password, `acquire` would never return.
    let wrong = lock("wrong");
    let result = tokio::time::timeout(WAIT, wrong.acquire()).await.expect("a quick error");
    assert_eq!(kind_of(result), Some(ErrorKind::Refused));
}
