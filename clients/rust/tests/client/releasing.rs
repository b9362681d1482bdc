//! Tests that a lock is released when its guard is dropped or its caller gives up.

use super::proxy::Proxy;
use super::support::{Client, Server, eventually};
use super::{KEY, TTL, client_of, kind_of, seat};
use redis_lock_client::{ErrorKind, Hold};
use std::error::Error;

fn wait_until_free(client: &mut Client) {
    eventually("the lock is free", || (!client.exists(KEY)).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_guard_releases_its_lock() {
    let server = Server::start();
    let mut client = server.client();
    let guard = seat(server.port()).ttl(TTL * 1_000).acquire().await.expect("a free lock");
    assert!(client.is_live(KEY, guard.token().get()));
    drop(guard);
    wait_until_free(&mut client);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_future_of_a_request_outlives_its_lock() {
    let server = Server::start();
    let locks = client_of(server.port());
    let work = async |hold: Hold| Ok::<_, redis_lock_client::Error>(hold.token());
    let first = locks.lock(KEY).ttl(TTL).run(work);
    let second = locks.lock(KEY).ttl(TTL).acquire();
    let third = locks.lock(KEY).ttl(TTL).try_acquire();
    let token = first.await.expect("a free lock");
    let guard = second.await.expect("a free lock");
    assert!(guard.token() > token);
    assert_eq!(kind_of(third.await), Some(ErrorKind::NotAcquired));
    tokio::select! {
        result = locks.lock(KEY).ttl(TTL).run(work) => panic!("{result:?} while the lock is held"),
        () = tokio::time::sleep(TTL / 10) => {}
    }
    guard.release().await.expect("the lock is held");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_panics_or_is_aborted_releases_its_lock() {
    let server = Server::start();
    let mut client = server.client();
    for panics in [true, false] {
        let lock = seat(server.port()).ttl(TTL * 1_000);
        let task = tokio::spawn(async move {
            let _guard = lock.acquire().await.expect("a free lock");
            assert!(!panics, "this panic is intended");
            std::future::pending::<()>().await;
        });
        if !panics {
            eventually("the lock is held", || client.exists(KEY).then_some(()));
            task.abort();
        }
        assert!(task.await.is_err());
        wait_until_free(&mut client);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn release_returns_whether_the_lock_was_held() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port()).ttl(TTL * 1_000);
    let guard = lock.acquire().await.expect("a free lock");
    guard.release().await.expect("the lock is held");
    assert!(!client.exists(KEY));

    let guard = lock.acquire().await.expect("a free lock");
    client.say("DEL seat:42");
    let other = client.acquired(KEY, "somebody", 60_000);
    assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Lost));
    assert_eq!(client.fence(KEY), Some(other));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_whose_reply_was_lost_is_repeated() {
    let server = Server::start();
    let proxy = Proxy::to(server.port()).await;
    let guard = seat(proxy.port()).acquire().await.expect("a free lock");
    proxy.lose_replies("LOCK.RELEASE", 1);
    guard.release().await.expect("the lease was valid");
    assert_eq!(proxy.lost_replies(), 1);
    assert!(!server.client().exists(KEY));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_during_an_outage_is_repeated() {
    let mut server = Server::with(&["appendonly yes", "appendfsync always"]);
    let guard = seat(server.port()).ttl(TTL * 1_000).acquire().await.expect("a free lock");
    let token = guard.token().get();
    server.kill();
    assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Unavailable));
    server.start_again();
    let mut client = server.client();
    eventually("the lock is released", || (!client.is_live(KEY, token)).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_whose_reply_was_lost_is_released() {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port()).await;
    let lock = seat(proxy.port()).ttl(TTL * 1_000);
    proxy.lose_replies("LOCK.ACQUIRE", usize::MAX);
    assert_eq!(kind_of(lock.try_acquire().await), Some(ErrorKind::Unavailable));
    assert!(proxy.lost_replies() > 0);
    wait_until_free(&mut client);

    // The client also releases the lock if the caller gives up before the reply arrives.
    let task = tokio::spawn(async move { lock.acquire().await.map(|_| ()) });
    eventually("the lock is granted", || client.exists(KEY).then_some(()));
    task.abort();
    assert!(task.await.is_err());
    wait_until_free(&mut client);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_of_a_released_hold_is_lost() {
    let server = Server::start();
    let guard = seat(server.port()).acquire().await.expect("a free lock");
    let hold = Hold::clone(&guard);
    assert!(!hold.is_lost());
    guard.release().await.expect("the lock is held");
    assert!(hold.is_lost());
    hold.lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn run_releases_the_lock_before_it_returns_the_error_of_the_work() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port()).ttl(TTL * 1_000);
    for _ in 0..20 {
        let failed = async |_: Hold| Err::<(), _>(Box::<dyn Error + Send + Sync>::from("failed"));
        assert_eq!(lock.run(failed).await.expect_err("an error").to_string(), "failed");
        assert!(!client.exists(KEY));
    }
}

#[test]
fn a_guard_keeps_its_lock_after_the_end_of_its_runtime_until_it_is_dropped() {
    let servers = [(); 3].map(|()| Server::start());
    let addresses = servers.iter().map(|server| ("127.0.0.1", server.port()));
    let quorum = redis_lock_client::Client::quorum(addresses).expect("addresses");
    let is_held = || servers.iter().any(|server| server.client().exists(KEY));
    for locks in [client_of(servers[0].port()), quorum] {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let guard = runtime.block_on(locks.lock(KEY).ttl(TTL * 20).acquire());
        drop(runtime);
        assert!(is_held());
        let hold = Hold::clone(&guard.expect("a free lock"));
        assert!(hold.is_lost());
        assert!(!is_held());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn at_least_keeps_the_lock_or_says_why_it_cannot() {
    let server = Server::with(&["redislock.max-ttl-ms 600000"]);
    let quorum = redis_lock_client::Client::quorum([("127.0.0.1", server.port())]);
    let work = async |_| Ok::<_, redis_lock_client::Error>(());
    for locks in [client_of(server.port()), quorum.expect("an address")] {
        let job = locks.lock(KEY).at_least(TTL * 600);
        job.run(work).await.expect("a free lock");
        assert_eq!(kind_of(job.try_acquire().await), Some(ErrorKind::NotAcquired));
        let error = locks.lock("long").at_least(TTL * 6_000).run(work).await.expect_err("too long");
        assert!(error.to_string().contains("max-ttl-ms"), "{error}");
        server.client().say("FLUSHALL");
    }
}

/// Without a replica, the server refuses the last command, so only the shorter lease counts.
#[tokio::test(flavor = "multi_thread")]
async fn at_least_does_not_depend_on_the_command_after_the_work() {
    let server = Server::start();
    let mut client = server.client();
    let quorum = redis_lock_client::Client::quorum([("127.0.0.1", server.port())]);
    for locks in [client_of(server.port()), quorum.expect("an address")] {
        let job = locks.lock(KEY).ttl(TTL * 60).at_least(TTL * 600);
        let guard = job.acquire().await.expect("a free lock");
        let lease =
            "redis.setresp(3) return redis.call('LOCK.INFO', KEYS[1]).map['held-by'][1].map";
        let lease = client.call(&["EVAL", &format!("{lease}['ttl-ms']"), "1", KEY]);
        assert!(matches!(lease, redis::Value::Int(500_000..)), "{lease:?}");
        client.say("CONFIG SET redislock.confirm-grants yes");
        assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Unavailable));
        assert!(client.exists(KEY));
        client.say("CONFIG SET redislock.confirm-grants no");
        client.say("FLUSHALL");
    }
}
