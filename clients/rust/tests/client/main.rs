//! Tests the client against real servers.

#[allow(dead_code, unused_imports, reason = "shared with other tests")]
#[path = "../../../../tests/support/mod.rs"]
mod support;

mod addresses;
#[cfg(feature = "blocking")]
mod blocking;
mod closing;
mod cluster;
mod errors;
mod losing;
#[cfg(feature = "connection-manager")]
mod manager;
mod nested;
mod proxy;
mod quorum;
mod releasing;
mod sentinel;
#[cfg(feature = "tls")]
mod tls;
mod waiting;

use redis_lock_client::{Client, Error, ErrorKind, Guard, Lock};
use std::time::Duration;
use tokio::task::JoinHandle;

/// A ttl of one second is long enough for a busy machine, and short enough for tests that wait
/// until the lease expires.
const TTL: Duration = Duration::from_secs(1);

/// A time limit, so that a broken test fails instead of hanging.
const WAIT: Duration = Duration::from_secs(60);

const KEY: &str = "seat:42";

fn client_of(port: u16) -> Client {
    Client::open(format!("redis://127.0.0.1:{port}/")).expect("an address")
}

fn seat(port: u16) -> Lock {
    client_of(port).lock(KEY).ttl(TTL).wait(WAIT)
}

fn expect_waiters(client: &mut support::Client, count: usize) {
    let is_reached =
        |client: &mut support::Client| client.info("redislock_queued") == count.to_string();
    support::eventually("the callers wait", || is_reached(client).then_some(()));
}

/// Starts a task that waits for the lock.
fn acquire_later(lock: Lock) -> JoinHandle<Guard> {
    tokio::spawn(async move { lock.acquire().await.expect("a grant after the wait") })
}

#[test]
fn the_readme_shows_the_example() {
    let example = include_str!("../../examples/worker.rs");
    let (_, program) = example.split_once('\n').expect("a comment and the program");
    assert!(include_str!("../../README.md").contains(program));
}

fn kind_of<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}
