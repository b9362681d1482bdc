//! Tests what the scenarios of `clients/conformance` do not cover, against real servers.

mod addresses;
#[cfg(feature = "blocking")]
mod blocking;
mod closing;
mod cluster;
mod commits;
mod connections;
mod coupons;
mod dropping;
mod errors;
mod losing;
#[cfg(feature = "connection-manager")]
mod manager;
mod memory;
mod nested;
mod nodes;
mod places;
mod quorum;
mod reading;
mod readme;
mod releasing;
mod sentinel;
mod slowness;
#[cfg(feature = "tls")]
mod tls;
mod updates;
mod waiting;

use redis_lock_client::{Client, Error, ErrorKind, Guard, Hold, Lock};
use redis_lock_testkit as support;
use std::time::Duration;
use support::{now, until};

const SECOND: Duration = Duration::from_secs(1);
/// A lease that is neither extended nor expires during a test.
const LONG: Duration = Duration::from_secs(1_000);
/// A lease that is extended soon, and still leaves a busy machine several seconds for that.
const SHORT: Duration = Duration::from_secs(9);
/// A time limit, so that a broken test fails instead of hanging.
const WAIT: Duration = Duration::from_secs(60);
/// After this time, a release returns and goes on in the background.
const MAX_RELEASE: Duration = Duration::from_millis(500);

const KEY: &str = "seat:42";

fn client_of(port: u16) -> Client {
    Client::open(("127.0.0.1", port)).expect("an address")
}

fn seat(port: u16) -> Lock {
    client_of(port).lock(KEY).ttl(LONG).wait(WAIT)
}

fn expect_waiters(client: &mut support::Client, count: usize) {
    until("the callers wait", || client.info("redislock_queued") == count.to_string());
}

/// Returns how often the server has run a command, also within a guard or a commit.
fn calls_of(client: &mut support::Client, command: &str) -> usize {
    let all = client.text("INFO commandstats");
    let Some((_, rest)) = all.split_once(&format!("cmdstat_{command}:calls=")) else { return 0 };
    rest.split_once(',').and_then(|(count, _)| count.parse().ok()).expect("a number")
}

fn expect_extension(hold: &Hold) {
    let end = now() + hold.time_left();
    until("the lease is extended", || now() + hold.time_left() > end + SECOND && !hold.is_lost());
}

/// Makes each reply wait for a replica in vain. Switching the setting off and on ends the doubt.
fn confirm_without_replicas(client: &mut support::Client) {
    for value in ["yes", "no", "yes"] {
        client.say(&format!("CONFIG SET redislock.confirm-grants {value}"));
    }
}

/// Releases a lock that must still be held. A busy machine may miss the time limit of the release.
async fn release(guard: Guard) {
    let start = now();
    if let Err(error) = guard.release().await {
        assert!(
            error.kind() == ErrorKind::Unavailable && start.elapsed() >= MAX_RELEASE,
            "{error}"
        );
    }
}

fn kind_of<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}
