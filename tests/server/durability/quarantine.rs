//! After a start without a lease file or a promotion, a server with `redislock.quarantine yes` grants no locks until all
//! lost leases have expired. After a pause of more than two seconds, a server with quarantine
//! grants no locks for another two seconds.

use crate::restart::{await_log, opt_out_and_back};
use crate::support::{Client, Server, Waiter, error_line, eventually, now, pass, replica_of};
use redis::Value;
use std::fs;
use std::time::Duration;

const ON: &str = "redislock.quarantine yes";
/// The longest lease that the server may have lost.
const MAX_TTL_MS: u64 = 600_000;
const MAX_TTL: &str = "redislock.max-ttl-ms 600000";
const AOF: [&str; 3] = [ON, MAX_TTL, "appendonly yes"];

/// Returns the remaining time of the quarantine, in milliseconds.
fn quarantine_left(client: &mut Client) -> u64 {
    // Each call needs a new owner, because an owner that holds the lock can extend its lease even
    // in quarantine.
    let owner = format!("{:?}", now());
    // LOCK.ACQUIRE returns nil if the lease of the previous owner has not expired yet.
    let reply = eventually("a reply", || {
        let reply = client.try_call(&["LOCK.ACQUIRE", "probe", &owner, "1"]);
        (!matches!(reply, Ok(Value::Nil))).then_some(reply)
    });
    let Err(error) = reply else { return 0 };
    let error = error_line(&error);
    assert!(error.starts_with("QUARANTINE "), "{error}");
    // The first number is the time left. A later one can be a shorter delay.
    error.split(' ').find_map(|word| word.parse().ok()).expect("N ms")
}

fn is_full(left_ms: u64) -> bool {
    (MAX_TTL_MS - 60_000..=MAX_TTL_MS).contains(&left_ms)
}

/// Ends the quarantine that follows the first start of a server.
fn end_quarantine(client: &mut Client) {
    client.say("CONFIG SET redislock.quarantine no");
    client.say("CONFIG SET redislock.quarantine yes");
}

fn restart_without_lease_file(server: &mut Server) {
    server.kill();
    fs::remove_file(server.lease_file()).expect("a lease file");
    server.start_again();
}

#[test]
fn a_server_with_its_lease_file_does_not_wait_after_a_crash() {
    let mut server = Server::with(&[ON, MAX_TTL]);
    end_quarantine(&mut server.client());
    server.crash();
    assert_eq!(quarantine_left(&mut server.client()), 0);
}

#[test]
fn a_restart_with_other_settings_shortens_or_ends_the_wait() {
    let mut server = Server::with(&[ON]);
    server.stop();
    server.start_once_with(&[MAX_TTL]);
    assert!(is_full(quarantine_left(&mut server.client())));
    server.stop();
    server.start_once_with(&["redislock.quarantine no"]);
    assert!(quarantine_left(&mut server.client()) <= 30_000);
    server.stop();
    server.start_once_with(&["redislock.allow-second-holder yes"]);
    assert_eq!(quarantine_left(&mut server.client()), 0);
}

#[test]
fn the_opt_out_ends_the_wait() {
    let server = Server::with(&[ON, MAX_TTL]);
    await_log(&server, "quarantine: the server has started without a lease file");
    opt_out_and_back(&mut server.client());
    assert_eq!(quarantine_left(&mut server.client()), 0);
}

#[test]
fn a_started_server_waits_for_the_longest_lease_that_it_may_have_granted() {
    let mut server = Server::with(&[ON, MAX_TTL]);
    assert!(is_full(quarantine_left(&mut server.client())), "it may have lost its files");
    server.crash();
    let mut client = server.client();
    assert!(is_full(quarantine_left(&mut client)));
    assert!(
        (1..=MAX_TTL_MS)
            .contains(&client.info("redislock_quarantine_left_ms").parse().expect("ms"))
    );
}

#[test]
fn waiters_are_granted_in_order_when_the_quarantine_ends() {
    let mut server = Server::with(&[ON, "redislock.max-ttl-ms 1000"]);
    let mut client = server.client();
    let ttl = Duration::from_millis(1_000);
    client.number("LOCK.ACQUIRE k alice 1000 BLOCK 0");
    let granted = now();
    restart_without_lease_file(&mut server);
    let mut first = Waiter::asks(&server, "LOCK.ACQUIRE k bob 1000 BLOCK 0");
    // With I/O threads, a request can overtake one that was sent earlier on another connection.
    let mut client = server.client();
    eventually("Bob's request has arrived", || {
        (client.info("redislock_waiters") == "1" || !first.is_silent()).then_some(())
    });
    let mut second = Waiter::asks(&server, "LOCK.ACQUIRE k carol 1000 BLOCK 0");
    let token = first.token();
    assert!(granted.elapsed() >= ttl, "the lost lease had not expired");
    server.client().release("k", "bob");
    assert!(second.token() > token);
}

#[test]
fn a_wait_for_a_free_lock_that_ends_in_quarantine_says_so() {
    let server = Server::with(&[ON, MAX_TTL]);
    let mut client = server.client();
    let mut first = Waiter::asks(&server, "LOCK.ACQUIRE k alice 1000 BLOCK 300");
    let mut second = Waiter::asks(&server, "LOCK.ACQUIRE k bob 1000 BLOCK 300");
    for waiter in [&mut first, &mut second] {
        let reply = waiter.reply();
        assert!(reply.starts_with("-QUARANTINE "), "{reply}");
    }
    assert_eq!(client.info("redislock_wait_timeouts"), "2");
}

/// With `hz 1`, the server's cron runs one second and two seconds after the start, and the
/// quarantine ends between them. A busy machine may not run the server on time, so PING gives its
/// event loop one turn.
#[test]
fn waiters_do_not_wait_for_the_cron_when_the_quarantine_ends() {
    let server = Server::with(&[ON, "redislock.max-ttl-ms 1500", "hz 1"]);
    let mut client = server.client();
    let mut alice = Waiter::asks(&server, "LOCK.ACQUIRE k alice 1000 BLOCK 0");
    client.wait_for("redislock_quarantine_cause", "none");
    pass(Duration::from_millis(20));
    client.say("PING");
    assert_eq!(client.info("redislock_waiters"), "0", "the wait outlasts the quarantine");
    alice.token();
}

#[test]
fn known_holds_stay_valid_in_quarantine() {
    let mut server = Server::with(&[&AOF[..], &["appendfsync always"]].concat());
    let mut client = server.client();
    end_quarantine(&mut client);
    let token = client.acquired("k", "alice", 60_000);
    restart_without_lease_file(&mut server);
    let mut client = server.client();
    assert!(is_full(quarantine_left(&mut client)));
    assert_eq!(client.fence("k"), Some(token));
    assert_eq!(client.acquire("k", "bob", 60_000), None, "it is held");
    assert_eq!(client.number("LOCK.EXTEND k alice 60000"), 1);
    assert_eq!(client.number(&format!("LOCK.GUARD k {token} INCR n")), 1);
    assert_eq!(client.release("k", "alice"), 1);
    let error = client.error_of("LOCK.ACQUIRE k bob 60000");
    assert!(error.starts_with("QUARANTINE "), "{error}");
}

#[test]
fn config_set_ends_a_quarantine_and_begins_none() {
    let mut server = Server::with(&[ON, MAX_TTL]);
    let mut client = server.client();
    let mut waiter = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 5000 BLOCK 0");
    client.error_of("CONFIG SET redislock.quarantine no maxmemory-policy typo");
    assert!(is_full(quarantine_left(&mut client)), "a failed command changes nothing");
    client.say("CONFIG SET redislock.quarantine no");
    waiter.token();
    client.say("CONFIG SET redislock.quarantine yes");
    assert_eq!(quarantine_left(&mut client), 0);
    restart_without_lease_file(&mut server);
    assert!(is_full(quarantine_left(&mut server.client())));
}

#[test]
fn after_a_stall_a_server_grants_nothing_for_two_seconds() {
    let server = Server::with(&[ON, "redislock.max-ttl-ms 1"]);
    let mut client = server.client();
    eventually("the first quarantine ends", || (quarantine_left(&mut client) == 0).then_some(()));
    server.signal("STOP");
    pass(Duration::from_millis(2_200));
    let resumed = now();
    server.signal("CONT");
    let left = quarantine_left(&mut client);
    let passed = resumed.elapsed().as_millis() as u64 + 1;
    assert!(left <= 2_000 && left + passed >= 2_000, "{left} ms after {passed} ms");
    Waiter::asks(&server, "LOCK.ACQUIRE k bob 1 BLOCK 0").token();
    assert_eq!(quarantine_left(&mut client), 0);
}

#[test]
fn a_promoted_replica_does_not_trust_what_the_old_master_may_have_ended() {
    let master = Server::start();
    let mut on_master = master.client();
    let mut replica = replica_of(&master, &[ON, MAX_TTL, "min-replicas-max-lag 60"]);
    on_master.acquired("long", "alice", 600_000);
    on_master.acquired("short", "alice", 61_000);
    on_master.say("LOCK.ACQUIRE session alice 600000 SESSION");
    let mut on_replica = replica.client();
    crate::support::catch_up(&mut on_master, &mut on_replica);
    let promoted = now();
    on_replica.say("REPLICAOF NO ONE");

    // The old master may grant locks for another 62 s: `min-replicas-max-lag` plus two seconds.
    let left = quarantine_left(&mut on_replica);
    let passed = promoted.elapsed().as_millis() as u64 + 1;
    let full = MAX_TTL_MS + 62_000;
    assert!((full - passed..=full).contains(&left), "{left}");
    assert_eq!(on_replica.number("LOCK.EXTEND long alice 600000"), 1);
    let error = on_replica.error_of("LOCK.EXTEND short alice 600000");
    assert!(error.starts_with("QUARANTINE "), "{error}");
    assert!(on_replica.error_of("LOCK.EXTEND session alice 600000").starts_with("QUARANTINE "));

    replica.crash();
    let left = quarantine_left(&mut replica.client());
    let passed = promoted.elapsed().as_millis() as u64 + 1;
    assert!(left >= full - passed, "a crash has shortened the wait to {left} ms");
}
