//! All keys wait after a crash of the machine, and after a start with a damaged file.

use super::{AOF, HOUR_MS, assert_forgotten, await_log, crash_machine, opt_out_and_back};
use crate::support::{Client, Server, Waiter, now};
use std::fs;
use std::time::Duration;

fn wait_ms(client: &mut Client) -> u64 {
    assert_eq!(client.info("redislock_quarantine_cause"), "crash");
    let error = client.error_of("LOCK.ACQUIRE free bob 1000");
    assert!(error.starts_with("QUARANTINE ") && error.ends_with(" ms"), "{error}");
    client.info("redislock_quarantine_left_ms").parse().expect("a number")
}

#[test]
fn all_keys_wait_for_the_recent_leases_and_a_long_one_delays_only_its_own_key() {
    let mut server = Server::with(&[AOF]);
    let mut client = server.client();
    let nightly = client.acquired("nightly", "alice", HOUR_MS);
    assert_eq!(client.info("redislock_crash_gap_ms"), "0");
    client.acquired("k", "alice", 2_000);
    assert_eq!(client.info("redislock_crash_gap_ms"), "2048");
    let crashed = now();
    crash_machine(&mut server);
    Waiter::asks(&server, "LOCK.ACQUIRE free bob 1000 BLOCK 0").token();
    assert!(crashed.elapsed() >= Duration::from_secs(2));
    assert_forgotten(&mut server.client(), "nightly", nightly);
}

#[test]
fn the_wait_outlasts_restarts_until_an_operator_ends_it() {
    let mut server = Server::start();
    server.client().acquired("k", "alice", 60_000);
    crash_machine(&mut server);
    await_log(&server, "quarantine: the lease file may lack leases");
    server.crash();
    server.stop();
    server.start_again();
    let mut client = server.client();
    for setting in ["quarantine", "confirm-grants"] {
        client.say(&format!("CONFIG SET redislock.{setting} yes"));
        client.say(&format!("CONFIG SET redislock.{setting} no"));
    }
    let error = client.error_of("LOCK.ACQUIRE k alice 1000 BLOCK 0");
    assert!(error.starts_with("QUARANTINE "), "the owner must not wait for itself: {error}");
    assert!((1..=65_536).contains(&wait_ms(&mut client)));
    await_log(&server, "a clean exit");
    let mut bob = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 1000 BLOCK 0");
    opt_out_and_back(&mut client);
    bob.token();
    server.crash();
    server.client().acquired("free", "bob", 1_000);
}

#[test]
fn the_log_tells_of_the_end_of_the_wait() {
    let mut server = Server::start();
    server.client().acquired("k", "alice", 60_000);
    crash_machine(&mut server);
    await_log(&server, "quarantine: ");
    opt_out_and_back(&mut server.client());
    await_log(&server, "the quarantine is over");
}

#[test]
fn a_clean_exit_needs_no_wait_on_another_machine() {
    let mut server = Server::with(&[AOF]);
    let token = server.client().acquired("k", "alice", 60_000);
    server.stop();
    crash_machine(&mut server);
    assert!(server.client().is_live("k", token));
    server.client().acquired("free", "bob", 1_000);
}

#[test]
fn a_damaged_file_makes_all_keys_wait_for_the_longest_lease() {
    let damages: [fn(&mut Vec<u8>); 3] =
        [Vec::clear, |it| it.truncate(4_096), |it| it[..600].fill(7)];
    for damage in damages {
        let mut server = Server::with(&[AOF, "redislock.max-ttl-ms 3600000"]);
        let token = server.client().acquired("k", "alice", 60_000);
        server.stop();
        let mut bytes = fs::read(server.lease_file()).expect("a lease file");
        damage(&mut bytes);
        fs::write(server.lease_file(), bytes).expect("our own file");
        server.start_again();
        let mut client = server.client();
        assert!((HOUR_MS - 600_000..=HOUR_MS).contains(&wait_ms(&mut client)));
        assert_forgotten(&mut client, "k", token);
        assert!(server.log().contains(".leases is damaged"));
    }
}
