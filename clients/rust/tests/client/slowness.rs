//! Tests connections that are slow to open.

use super::support::{Proxy, Server, now};
use super::{KEY, LONG, SECOND, WAIT, client_of, kind_of, release, until};
use redis_lock_client::{Client, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

/// Returns a proxy that delays its first piece of data, and all that arrives meanwhile.
fn slow_at_first(server: &Server, delay: Duration) -> Proxy {
    let once = std::sync::Once::new();
    let proxy = Proxy::with_delay(move |_, _| once.call_once(|| std::thread::sleep(delay)));
    proxy.lead_to(server.port());
    proxy
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_does_not_wait_gives_its_connection_time_to_open() {
    let server = Server::start();
    let proxies = [(); 2].map(|()| slow_at_first(&server, SECOND * 3));
    let quorum = Client::quorum([("127.0.0.1", proxies[1].port())]).expect("an address");
    let ask = |locks: Client, key| locks.connect_timeout(WAIT).lock(key).ttl(LONG).try_acquire();
    let results = tokio::join!(ask(client_of(proxies[0].port()), "one"), ask(quorum, "quorum"));
    assert_eq!((kind_of(results.0), kind_of(results.1)), (None, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connect_timeout_ends_only_a_caller_that_does_not_wait() {
    let server = Server::start();
    let proxy = Proxy::to(server.port());
    proxy.set_silent(true);
    let lock = client_of(proxy.port()).connect_timeout(SECOND / 2).lock(KEY).ttl(LONG);
    let waiting = tokio::spawn(lock.acquire());
    let error = lock.try_acquire().await.expect_err("no connection");
    assert!(error.to_string().contains("no reply within 500ms"), "{error}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    proxy.set_silent(false);
    assert_eq!(kind_of(waiting.await.expect("no panic")), None);
}

/// The first connection would take longer than the test may.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_never_opens_holds_up_no_other() {
    static HAS_TRIED: AtomicBool = AtomicBool::new(false);
    let server = Server::start();
    let proxy = Proxy::with_delay(|_, _| HAS_TRIED.store(true, Ordering::Relaxed));
    proxy.lead_to(server.port());
    proxy.set_silent(true);
    let lock = client_of(proxy.port()).connect_timeout(LONG).lock(KEY).ttl(LONG);
    let waiting = tokio::spawn(lock.acquire());
    until("the client connects", || HAS_TRIED.load(Ordering::Relaxed));
    proxy.freeze_open();
    proxy.set_silent(false);
    let result = tokio::time::timeout(WAIT, waiting).await.expect("another connection");
    assert_eq!(kind_of(result.expect("no panic")), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_wait_gives_a_later_connection_as_much_time_as_a_wait_of_zero() {
    let server = Server::start();
    let proxy = Proxy::to(server.port());
    let lock = client_of(proxy.port()).lock(KEY).ttl(LONG);
    release(lock.acquire().await.expect("a free lock")).await;
    proxy.set_silent(true);
    // A session needs a new connection.
    let start = now();
    let result = lock.session().wait(SECOND / 2).acquire().await;
    assert_eq!(kind_of(result), Some(ErrorKind::Unavailable));
    assert!(start.elapsed() >= SECOND * 3 / 2, "{:?}", start.elapsed());
}

#[tokio::test]
async fn a_burst_of_releases_does_not_wait_for_a_slow_opening() {
    static DELAY_MS: AtomicU64 = AtomicU64::new(150);
    let server = Server::start();
    let mut client = server.client();
    let delay = || Duration::from_millis(DELAY_MS.load(Ordering::Relaxed));
    let proxy = Proxy::with_delay(move |_, _| std::thread::sleep(delay()));
    proxy.lead_to(server.port());
    let locks = client_of(proxy.port());
    let acquire = |key: u32| locks.lock(key.to_string()).ttl(LONG).acquire();
    let guards = JoinSet::from_iter((0..100).map(acquire)).join_all().await;
    let id = |line: &str| line.split(['=', ' ']).nth(1)?.parse::<u32>().ok();
    let last_id = client.text("CLIENT LIST").lines().filter_map(id).max();

    // A release that waited would now get its new connection.
    DELAY_MS.store(40, Ordering::Relaxed);
    let releases = guards.into_iter().map(|guard| release(guard.expect("a free lock")));
    let start = now();
    JoinSet::from_iter(releases).join_all().await;
    let may_have_repeated = start.elapsed() > SECOND; // After a stall, any connection may be used.
    let connections = client.text("CLIENT LIST").to_lowercase();
    let newer = Vec::from_iter(connections.lines().filter(|line| id(line) > last_id));
    assert!(!newer.is_empty(), "later releases get no connection of their own");
    let has_waited = newer.iter().any(|it| it.contains("cmd=lock.release"));
    assert!(!has_waited || may_have_repeated, "{connections}");
}
