//! Tests how a holder learns that its lock is lost.

use super::nodes::Nodes;
use super::support::{Proxy, Server};
use super::{
    KEY, LONG, SECOND, SHORT, WAIT, client_of, expect_waiters, kind_of, release, seat, until,
};
use redis::cmd;
use redis_lock_client::ErrorKind;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn the_server_tells_the_holder_at_once() {
    let server = Server::start();
    let mut client = server.client();
    for command in ["LOCK.RELEASE seat:42 owner", "SET seat:42 text"] {
        let guard = seat(server.port()).acquire().await.expect("a free lock");
        client.say(&command.replace("owner", guard.owner().as_str()));
        let error = timeout(WAIT, guard.lost()).await.expect(command);
        assert!(error.to_string().contains("somebody broke it"), "{error}");
        assert!(guard.time_left().is_zero());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_its_connection() {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port());
    client.acquired(KEY, "somebody", 60_000);
    let waiting = tokio::spawn(seat(proxy.port()).session().acquire());
    expect_waiters(&mut client, 1);
    client.release(KEY, "somebody");
    let guard = waiting.await.expect("no panic").expect("a grant");
    // The server closes idle connections, but not that of the session.
    client.say("CONFIG SET timeout 5");
    tokio::time::sleep(SECOND * 7).await;
    let mut client = server.client();
    assert!(client.is_live(KEY, guard.token().get()));
    // The holder must notice the end even if it cannot connect again.
    proxy.set_silent(true);
    client.say("CLIENT KILL TYPE normal SKIPME yes");
    until("the session ends", || !client.exists(KEY));
    timeout(SECOND * 5, guard.lost()).await.expect("the holder notices it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_command_with_an_old_token_does_nothing() {
    let server = Server::start();
    let mut client = server.client();
    let guard = seat(server.port()).acquire().await.expect("a free lock");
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
async fn a_session_that_a_restart_has_closed_is_released() {
    let mut server = Server::with(&["appendonly yes", "appendfsync always"]);
    let guard = seat(server.port()).session().acquire().await.expect("a free lock");
    server.kill();
    guard.lost().await;
    drop(guard);
    server.start_again();
    let mut client = server.client();
    until("the lock is released", || !client.exists(KEY));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_holders_hear_of_their_losses_on_few_connections() {
    let server = Server::start();
    let mut client = server.client();
    let locks = client_of(server.port());
    let mut guards = Vec::new();
    for number in 0..100 {
        let reader = locks.lock((number / 2).to_string()).shared().ttl(LONG);
        guards.push(reader.acquire().await.expect("a free lock"));
    }
    assert!(client.info("connected_clients").parse::<u32>().expect("a number") <= 18);
    release(guards.remove(0)).await;
    client.say("DEL 0");
    timeout(WAIT, guards[0].lost()).await.expect("a notification");
    assert_eq!(guards.iter().filter(|guard| guard.is_lost()).count(), 1);
    client.say("FLUSHALL");
    until("all have heard", || guards.iter().all(|guard| guard.is_lost()));
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_ends_the_leases_of_a_quorum() {
    let nodes = Nodes::start(3, &[]);
    let guard = nodes.lock().at_most(SECOND * 3).acquire().await.expect("a free lock");
    assert!(guard.has_last_lease());
    let error = timeout(WAIT, guard.lost()).await.expect("the time has come");
    assert!(error.to_string().contains("at most 3s"), "{error}");
    nodes.wait_until_free();
}

/// A busy machine can delay any try, so one success is enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_hold_in_a_crowd_tries_more_often_before_its_deadline() {
    for _ in 0..10 {
        let server = Server::start();
        let mut client = server.client();
        let locks = client_of(server.port());
        let other = locks.lock("other").ttl(LONG);
        let _held = other.acquire().await.expect("a free lock");
        let _crowd = tokio::task::JoinSet::from_iter((0..200).map(|_| other.acquire()));
        let guard = locks.lock(KEY).ttl(SHORT).acquire().await.expect("a free lock");
        client.say("CONFIG SET min-replicas-to-write 1");
        tokio::time::sleep(guard.time_left().saturating_sub(SHORT / 20)).await;
        client.say("CONFIG RESETSTAT");
        guard.lost().await;
        let stats = client.text("INFO commandstats").to_lowercase();
        let line = stats.lines().find(|line| line.contains("lock.extend:")).unwrap_or_default();
        let tries = line.split(',').find_map(|it| it.strip_prefix("rejected_calls=")?.parse().ok());
        locks.close().await;
        if tries > Some(2) {
            return;
        }
    }
    panic!("the pauses have stayed at a twentieth of the ttl");
}
