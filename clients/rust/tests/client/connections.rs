//! Tests connections that break or fall silent.

use super::nodes::{Nodes, client_on};
use super::support::{Proxy, Server, in_a_row, now};
use super::{
    KEY, LONG, SECOND, SHORT, WAIT, client_of, expect_extension, kind_of, release, seat, until,
};
use redis_lock_client::{ErrorKind, Guard};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_outlives_closed_connections() {
    for nodes in Nodes::both(&[]) {
        let lock = nodes.lock();
        for _ in 0..3 {
            let guard = lock.try_acquire().await.expect("a free lock");
            nodes.tell_all("CLIENT KILL TYPE normal SKIPME yes");
            release(guard).await;
            nodes.wait_until_free();
            nodes.tell_all("CLIENT KILL TYPE normal SKIPME yes");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_whose_reply_was_lost_is_used_or_released() {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port());
    let lock = seat(proxy.port());
    proxy.lose_replies("LOCK.ACQUIRE", 1);
    let guard = lock.acquire().await.expect("a free lock");
    assert_eq!((proxy.lost_replies(), client.fence(KEY)), (1, Some(guard.token().get())));
    release(guard).await;

    proxy.lose_replies("LOCK.ACQUIRE", usize::MAX);
    assert_eq!(kind_of(lock.try_acquire().await), Some(ErrorKind::Unavailable));
    assert!(proxy.lost_replies() > 1);
    until("the lock is free", || !client.exists(KEY));

    // The client also releases the lock if the caller gives up before the reply arrives.
    let task = tokio::spawn(lock.acquire());
    until("the lock is granted", || client.exists(KEY));
    task.abort();
    until("the lock is free", || !client.exists(KEY));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_whose_reply_was_lost_is_repeated() {
    for nodes in Nodes::both(&[]) {
        let proxies = Vec::from_iter(nodes.ports().map(Proxy::to));
        let lock = client_on(proxies.iter().map(Proxy::port)).lock(KEY).ttl(LONG);
        let guard = lock.acquire().await.expect("a free lock");
        proxies.iter().for_each(|proxy| proxy.lose_replies("LOCK.RELEASE", 1));
        release(guard).await;
        until("the replies are lost", || proxies.iter().all(|proxy| proxy.lost_replies() == 1));
        nodes.wait_until_free();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_during_an_outage_is_repeated() {
    for mut nodes in Nodes::both(&["appendonly yes", "appendfsync always"]) {
        let guard = nodes.lock().acquire().await.expect("a free lock");
        nodes.0.iter_mut().for_each(Server::kill);
        assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Unavailable));
        nodes.0.iter_mut().for_each(Server::start_again);
        nodes.wait_until_free();
    }
}

/// After a restart, a firewall can silently drop the packets of existing connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_survives_the_silent_loss_of_all_connections() {
    for nodes in Nodes::both(&[]) {
        let proxies = Vec::from_iter(nodes.ports().map(Proxy::to));
        let lock = client_on(proxies.iter().map(Proxy::port)).lock(KEY).ttl(SHORT).wait(WAIT);
        // Requests and extensions each open a connection.
        release(lock.acquire().await.expect("a free lock")).await;
        let guard = lock.acquire().await.expect("a free lock");
        expect_extension(&guard);
        proxies.iter().for_each(Proxy::freeze_open);
        expect_extension(&guard);
        release(guard).await;
        nodes.wait_until_free();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_command_runs_once_after_a_proxy_has_forgotten_its_connection() {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port());
    let guard = seat(proxy.port()).acquire().await.expect("a free lock");
    let increment = redis::Cmd::incr("count", 1);
    assert_eq!(guard.guard::<i64>(&increment).await.expect("the lock is held"), 1);
    let used = now();
    until("the connection is idle", || used.elapsed() > SECOND * 3);
    proxy.freeze_open();
    let reply = tokio::time::timeout(WAIT, guard.guard::<i64>(&increment)).await;
    assert_eq!(reply.expect("a reply").expect("the lock is held"), 2);
    assert_eq!(client.text("GET count"), "2");
}

/// After a delay of 250 ms, a release may take another connection, or not be sent at all. A busy
/// machine can cause that delay, so such a round is repeated. It never counts as a success.
#[test]
fn the_releases_after_the_end_of_a_runtime_share_a_connection() {
    in_a_row(1, "no release of a round is delayed", || {
        let server = Server::start();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let locks = client_of(server.port());
        let keys = Vec::from_iter((0..100).map(|number| number.to_string()));
        let acquire = |key: &String| runtime.block_on(locks.lock(key).ttl(LONG).acquire());
        let guards = Vec::from_iter(keys.iter().map(|key| acquire(key).expect("a free lock")));
        drop(runtime);
        let id_before = server.client().number("CLIENT ID");
        // The delay between a reply and the next release can span two steps.
        if longest_drop(guards) >= SECOND / 8 {
            return false;
        }
        let mut client = server.client();
        let connections = client.number("CLIENT ID") - id_before - 1;
        assert_eq!(connections, 1);
        for key in &keys {
            assert!(!client.exists(key), "{key} is still locked");
        }
        true
    });
}

/// Drops the guards one by one. Returns the duration of the longest step.
fn longest_drop(guards: Vec<Guard>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut start = now();
    for guard in guards {
        drop(guard);
        let end = now();
        longest = longest.max(end - start);
        start = end;
    }
    longest
}

/// A busy machine can delay any try, so one quick try is enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_a_proxy_has_forgotten_at_rest_is_replaced_quickly() {
    let server = Server::start();
    let mut client = server.client();
    for _ in 0..10 {
        let proxy = Proxy::to(server.port());
        let lock = seat(proxy.port());
        let mut lock_and_subscribe = async || {
            client.say("CONFIG RESETSTAT");
            let guard = lock.acquire().await.expect("a free lock");
            until("it subscribes", || client.text("INFO commandstats").contains("_subscribe:"));
            release(guard).await;
        };
        lock_and_subscribe().await;
        tokio::time::sleep(SECOND * 5).await;
        proxy.freeze_open();
        let start = now();
        lock_and_subscribe().await;
        if start.elapsed() < SECOND * 3 / 2 {
            return;
        }
    }
    panic!("the subscription has had as much time as one that is in use");
}

/// Starts a guarded read behind a proxy, once the connection for such commands is open.
async fn read_after(proxy: &Proxy, fault: impl Fn()) -> Result<String, redis_lock_client::Error> {
    let guard = seat(proxy.port()).ttl(SHORT * 2).acquire().await?;
    guard.guard::<()>(&redis::Cmd::set("guest", "alice")).await?;
    fault();
    let read = tokio::time::timeout(WAIT, guard.guard(&redis::Cmd::get("guest"))).await;
    assert!(!guard.is_lost());
    read.expect("the read ends")
}

/// New connections work, as if the address led to the next master.
#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_command_ends_if_its_server_is_frozen() {
    let server = Server::start();
    let proxy = Proxy::to(server.port());
    let read = read_after(&proxy, || proxy.freeze_open()).await;
    assert_eq!(kind_of(read), Some(ErrorKind::Unavailable));
}

/// No further connection opens, so the command takes the only one.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_guarded_command_ends_if_its_server_is_frozen() {
    let server = Server::start();
    let guard = seat(server.port()).acquire().await.expect("a free lock");
    server.signal("STOP");
    let read = tokio::time::timeout(WAIT, guard.guard::<()>(&redis::Cmd::get("guest"))).await;
    server.signal("CONT");
    assert_eq!(kind_of(read.expect("the read ends")), Some(ErrorKind::Unavailable));
}

/// The delay stands for a large value.
#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_command_may_take_long_while_other_connections_answer() {
    static IS_NEXT_SLOW: AtomicBool = AtomicBool::new(false);
    let server = Server::start();
    let proxy = Proxy::with_delay(|_, _| {
        if IS_NEXT_SLOW.swap(false, Ordering::Relaxed) {
            std::thread::sleep(SECOND * 24);
        }
    });
    proxy.lead_to(server.port());
    let read = read_after(&proxy, || IS_NEXT_SLOW.store(true, Ordering::Relaxed)).await;
    assert_eq!(read.expect("a reply"), "alice");
}

/// Connections open slowly, so the command takes the only one after 250 ms. Its delay stands for a
/// large value.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_guarded_command_may_take_long_while_later_connections_answer() {
    static SLOW_FROM: OnceLock<Instant> = OnceLock::new();
    static WAS_DELAYED: AtomicBool = AtomicBool::new(false);
    let server = Server::start();
    let proxy = Proxy::with_delay(|_, _| {
        let Some(start) = SLOW_FROM.get() else { return };
        let is_command = start.elapsed() > SECOND / 5 && !WAS_DELAYED.swap(true, Ordering::Relaxed);
        std::thread::sleep(if is_command { SECOND * 24 } else { SECOND / 2 });
    });
    proxy.lead_to(server.port());
    let guard = seat(proxy.port()).acquire().await.expect("a free lock");
    SLOW_FROM.get_or_init(now);
    guard.guard::<()>(&redis::Cmd::set("guest", "alice")).await.expect("a reply");
}

/// The command has the only connection of its runtime. Its delay stands for a large value.
#[test]
fn a_guarded_command_may_take_long_while_another_runtime_gets_replies() {
    static IS_NEXT_SLOW: AtomicBool = AtomicBool::new(false);
    let server = Server::start();
    let proxy = Proxy::with_delay(|_, _| {
        if IS_NEXT_SLOW.swap(false, Ordering::Relaxed) {
            std::thread::sleep(SECOND * 24);
        }
    });
    proxy.lead_to(server.port());
    let holder = tokio::runtime::Runtime::new().expect("a runtime");
    let writer = tokio::runtime::Runtime::new().expect("a runtime");
    let guard = holder.block_on(seat(proxy.port()).acquire()).expect("a free lock");
    let write = redis::Cmd::set("guest", "alice");
    writer.block_on(guard.guard::<()>(&write)).expect("a reply");
    IS_NEXT_SLOW.store(true, Ordering::Relaxed);
    writer.block_on(guard.guard::<()>(&write)).expect("a late reply");
}
