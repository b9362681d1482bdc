//! Failovers with default settings. `core/tests/succession` tests the decisions, and `tests/faults`
//! whole failovers under load.

mod goodbye;
mod pause;
mod waits;
mod witnesses;

use crate::support::server::free_port;
use crate::support::{Client, Config, Sentinel, Server, config, replica_of};

const CAUSE: &str = "redislock_quarantine_cause";
const COUNTED: &str = "redislock_counted_replicas";
const WATCHED_BY: &str = "redislock_watched_by";

/// Starts a master and a replica that it counts.
fn pair(settings: &[&str]) -> (Server, Server) {
    let master = Server::with(settings);
    let replica = replica_of(&master, settings);
    master.client().wait_for(COUNTED, "1");
    (master, replica)
}

/// Starts a sentinel that promotes nobody by itself.
fn sentinel_of(master: &Server, settings: &[&str]) -> Sentinel {
    Sentinel::start(&Config::new(&config::binary()).with(settings), master.port(), 2)
}

/// Like [`pair`], with a sentinel that the master has noticed, and has stored.
fn watched_pair(settings: &[&str]) -> (Server, Server, Sentinel) {
    let (master, replica) = pair(settings);
    let sentinel = sentinel_of(&master, &[]);
    master.client().wait_for(WATCHED_BY, "sentinels");
    (master, replica, sentinel)
}

/// Starts a server that has ended as the replica of a master that it cannot reach.
fn start_without_link(server: &mut Server) {
    server.start_once_with(&[&format!("replicaof 127.0.0.1 {}", free_port())]);
}

/// Checks that a free lock is refused, and returns the error.
fn refusal(client: &mut Client) -> String {
    let error = client.error_of("LOCK.ACQUIRE free bob 1000");
    assert!(error.starts_with("QUARANTINE "), "{error}");
    error
}

fn left_ms(client: &mut Client) -> u64 {
    client.info("redislock_quarantine_left_ms").parse().expect("a number")
}
