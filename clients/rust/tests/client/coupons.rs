//! Tests `examples/coupon.rs`.

#[allow(dead_code, reason = "the tests do not call its `main`")]
#[path = "../../examples/coupon.rs"]
mod coupon;

use super::support::proxy::Direction;
use super::support::{Config, Group, Proxy, Server, until};
use super::{calls_of, client_of};
use coupon::{claim, lacks_replica};
use redis_lock_client::{Error, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

fn expect_only_alice_won(server: &Server, stock: &str) {
    let mut client = server.client();
    assert_eq!(client.text("GET {sale}:stock"), stock);
    assert_eq!(client.texts("SMEMBERS {sale}:winners"), ["alice"]);
}

/// Starts a proxy that calls `event` between the two reads of the first try and its commit.
fn before_first_commit(server: &Server, event: impl FnOnce() + Send + 'static) -> Proxy {
    let state = Mutex::new((server.client(), Some(event)));
    let proxy = Proxy::with_delay(move |_, direction| {
        let (client, event) = &mut *state.lock().expect("no panic");
        let is_due = |_: &mut _| direction == Direction::ToServer && calls_of(client, "get") > 0;
        if let Some(event) = event.take_if(is_due) {
            event();
        }
    });
    proxy.lead_to(server.port());
    proxy
}

fn start_group() -> Group {
    Group::start(&Config::for_tests().with(&["redislock.confirm-grants yes", "appendonly yes"]), 3)
}

/// Keeps the replicas away with a wrong password, so that they can return without a full
/// synchronization.
fn drop_replicas(group: &Group) {
    set_password_of_replicas(group, "wrong");
    group.client(0).say("CLIENT KILL TYPE replica");
}

fn set_password_of_replicas(group: &Group, password: &str) {
    for replica in [1, 2] {
        group.client(replica).call(&["CONFIG", "SET", "masterauth", password]);
    }
}

#[tokio::test]
async fn each_user_gets_one_coupon_while_the_stock_lasts() -> Outcome {
    let server = Server::start();
    let locks = client_of(server.port());
    assert!(!claim(&locks, "alice").await?, "the stock has no key yet");
    server.client().say("SET {sale}:stock 1");
    assert!(claim(&locks, "alice").await?);
    assert!(claim(&locks, "alice").await?);
    assert!(!claim(&locks, "bob").await?);
    expect_only_alice_won(&server, "0");
    assert_eq!(calls_of(&mut server.client(), "lock.commit"), 2, "the second one confirms");
    Ok(())
}

#[tokio::test]
async fn a_claim_settles_a_commit_whose_reply_is_lost() -> Outcome {
    let server = Server::start();
    server.client().say("SET {sale}:stock 5");
    let proxy = Proxy::to(server.port());
    proxy.lose_replies("LOCK.COMMIT", 1);
    assert!(claim(&client_of(proxy.port()), "alice").await?);
    assert_eq!(proxy.lost_replies(), 1);
    expect_only_alice_won(&server, "4");
    assert_eq!(calls_of(&mut server.client(), "lock.commit"), 2, "the second one confirms");
    Ok(())
}

#[tokio::test]
async fn a_claim_outlasts_a_lost_lock() -> Outcome {
    let server = Server::start();
    let mut client = server.client();
    client.say("SET {sale}:stock 5");
    let proxy = before_first_commit(&server, move || drop(client.say("DEL {sale}:lock")));
    assert!(claim(&client_of(proxy.port()), "alice").await?);
    assert_eq!(calls_of(&mut server.client(), "sismember"), 2, "the first try has failed");
    expect_only_alice_won(&server, "4");
    Ok(())
}

#[tokio::test]
async fn a_claim_passes_other_errors_on() {
    let server = Server::start();
    server.client().say("SET {sale}:stock 5");
    server.client().say("ACL SETUSER default -lock.commit");
    let error = claim(&client_of(server.port()), "alice").await.expect_err("NOPERM");
    assert_eq!(error.downcast_ref().map(Error::kind), Some(ErrorKind::Refused), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_outlasts_missing_replicas() -> Outcome {
    let group = Arc::new(start_group());
    let mut master = group.client(0);
    master.say("SET {sale}:stock 5");
    // The proxy's threads can outlive the test, and must not keep the servers alive.
    let weak = Arc::downgrade(&group);
    let event = move || drop_replicas(&weak.upgrade().expect("a test that runs"));
    let proxy = before_first_commit(&group.servers[0], event);
    let locks = client_of(proxy.port());
    let claimed = tokio::spawn(async move { claim(&locks, "alice").await });
    until("the commit gets NOREPLICAS", || {
        calls_of(&mut master, "lock.commit") > 0
            && master.text("INFO errorstats").contains("NOREPLICAS")
    });
    set_password_of_replicas(&group, "");
    assert!(claimed.await??);
    expect_only_alice_won(&group.servers[0], "4");
    Ok(())
}

/// `claim` waits for a minute, so this test gives its condition the error of a shorter wait.
#[tokio::test]
async fn a_wait_without_replicas_ends_with_the_error_that_a_claim_repeats() -> Outcome {
    let group = start_group();
    let locks = client_of(group.port(0));
    claim(&locks, "alice").await?; // waits for the end of the quarantine
    drop_replicas(&group);
    let lock = locks.lock("{sale}:lock").wait(Duration::from_millis(1500));
    // On a busy machine, a wait can end before any reply.
    for _ in 0..10 {
        if lacks_replica(&lock.acquire().await.expect_err("no replica")) {
            return Ok(());
        }
    }
    Err("no wait has ended with NOREPLICAS".into())
}
