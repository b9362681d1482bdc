//! Tests how a holder learns that its lock is lost.

use super::proxy::Proxy;
use super::support::{Server, eventually, now};
use super::{KEY, TTL, acquire_later, client_of, expect_waiters, kind_of, seat};
use redis::cmd;
use redis_lock_client::{Error, ErrorKind, Hold};

#[tokio::test(flavor = "multi_thread")]
async fn the_server_tells_the_holder_at_once() {
    let server = Server::start();
    let mut client = server.client();
    for command in ["DEL seat:42", "SET seat:42 text", "LOCK.RELEASE seat:42 owner"] {
        let guard = seat(server.port()).ttl(TTL * 60).acquire().await.expect("a free lock");
        let start = now();
        client.say(&command.replace("owner", guard.owner().as_str()));
        let error = guard.lost().await;
        assert!(start.elapsed() < TTL * 5, "{command}: {:?}", start.elapsed());
        assert!(error.to_string().contains("somebody broke it"), "{error}");
        assert!(guard.time_left().is_zero());
        client.say("DEL seat:42");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_its_connection() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port()).ttl(TTL * 60).session();
    client.acquired(KEY, "somebody", 60_000);
    let waiting = acquire_later(lock);
    expect_waiters(&mut client, 1);
    client.release(KEY, "somebody");
    let guard = waiting.await.expect("no panic");
    // The server closes idle connections, but not that of the session.
    client.say("CONFIG SET timeout 2");
    tokio::time::sleep(TTL * 4).await;
    let mut client = server.client();
    assert!(client.is_live(KEY, guard.token().get()));
    client.say("CLIENT KILL TYPE normal SKIPME yes");
    guard.lost().await;
    assert!(!client.exists(KEY));
    // Without `SESSION`, the lock survives a broken connection.
    let guard = seat(server.port()).ttl(TTL * 60).acquire().await.expect("a free lock");
    client.say("CLIENT KILL TYPE normal SKIPME yes");
    tokio::time::sleep(TTL / 5).await;
    guard.release().await.expect("the lock is held");
}

#[tokio::test(flavor = "multi_thread")]
async fn work_that_ends_after_the_loss_is_an_error() {
    let server = Server::start();
    let mut client = server.client();
    // The work has no `await`, so the client cannot stop it.
    let work = async |_: Hold| {
        client.say("DEL seat:42");
        Ok::<_, Error>(())
    };
    assert_eq!(kind_of(seat(server.port()).run(work).await), Some(ErrorKind::Lost));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_command_with_an_old_token_does_nothing() {
    let server = Server::start();
    let mut client = server.client();
    let guard = seat(server.port()).ttl(TTL * 60).acquire().await.expect("a free lock");
    let increment = cmd("INCR").arg("count").to_owned();
    assert_eq!(guard.guard::<i64>(&increment).await.expect("the lock is held"), 1);
    client.say("DEL seat:42");
    client.acquired(KEY, "somebody", 60_000);
    let refused = guard.guard::<i64>(&increment).await;
    assert_eq!(kind_of(refused), Some(ErrorKind::Lost));
    assert!(guard.is_lost());
    assert_eq!(client.text("GET count"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_update_that_changes_no_row_loses_the_lock() {
    let server = Server::start();
    let guard = seat(server.port()).acquire().await.expect("a free lock");
    guard.check_rows(1).expect("one row has changed");
    assert!(!guard.is_lost());
    assert_eq!(kind_of(guard.check_rows(0)), Some(ErrorKind::Lost));
    assert!(guard.is_lost());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_lost_even_if_the_client_cannot_connect_again() {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port()).await;
    let guard = seat(proxy.port()).ttl(TTL * 60).session().acquire().await.expect("a free lock");
    proxy.set_silent(true);
    client.say("CLIENT KILL TYPE normal SKIPME yes");
    client.acquired(KEY, "somebody", 60_000);
    let start = now();
    guard.lost().await;
    assert!(start.elapsed() < TTL, "two holders for {:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_a_restart_has_closed_is_released() {
    let mut server = Server::with(&["appendonly yes", "appendfsync always"]);
    let guard = seat(server.port()).ttl(TTL * 60).session().acquire().await.expect("a free lock");
    server.kill();
    guard.lost().await;
    drop(guard);
    server.start_again();
    let mut client = server.client();
    eventually("the lock is released", || (!client.exists(KEY)).then_some(()));
}

/// After a restart, a firewall can silently drop the packets of existing connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_survives_the_silent_loss_of_all_connections() {
    let server = Server::start();
    let proxy = Proxy::to(server.port()).await;
    let client = client_of(proxy.port());
    let mut guards = Vec::new();
    for key in 0..10 {
        guards.push(client.lock(key.to_string()).acquire().await.expect("a free lock"));
    }
    for guard in guards {
        guard.release().await.expect("the lock is held");
    }
    let guard = client.lock(KEY).ttl(TTL * 6).acquire().await.expect("a free lock");
    proxy.freeze_open();
    assert!(tokio::time::timeout(TTL * 8, guard.lost()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_holders_hear_of_their_losses_on_few_connections() {
    let server = Server::start();
    let (mut client, locks) = (server.client(), client_of(server.port()));
    let mut guards = Vec::new();
    for number in 0..100 {
        let reader = locks.lock((number / 2).to_string()).shared().ttl(TTL * 1_000);
        guards.push(reader.acquire().await.expect("a free lock"));
    }
    assert!(client.info("connected_clients").parse::<u32>().expect("a number") <= 18);
    guards.remove(0).release().await.expect("the lock is held");
    client.say("DEL 0");
    tokio::time::timeout(TTL * 60, guards[0].lost()).await.expect("a notification");
    assert_eq!(guards.iter().filter(|guard| guard.is_lost()).count(), 1);
    client.say("FLUSHALL");
    eventually("all have heard", || guards.iter().all(|guard| guard.is_lost()).then_some(()));
}
