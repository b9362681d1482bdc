//! Tests the client against real servers.

#[allow(dead_code, unused_imports, reason = "shared with other tests")]
#[path = "../../../../tests/support/mod.rs"]
mod support;

mod addresses;
#[cfg(feature = "blocking")]
mod blocking;
mod cluster;
mod conformance;
mod errors;
mod fake;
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

use redis_lock_client::{Client, Error, ErrorKind, Lock};
use std::time::Duration;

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

fn kind_of<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}
