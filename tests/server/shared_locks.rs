//! Locks with several holders (SHARED, LIMIT): which owners can hold a lock at the same time, and how
//! requests of all modes wait in one queue.

use crate::support::{Client, Server, Waiter, check};
use redis::Value;
use std::sync::atomic::{AtomicI64, Ordering};

/// Each line lists requests for the same lock. The server must grant the requests marked `+`, but
/// not those marked `-`.
#[test]
fn no_request_is_granted_against_the_mode_of_a_holder_or_its_own() {
    let server = Server::start();
    let mut client = server.client();
    for requests in [
        "+SHARED, +LIMIT 3, +SHARED, -SHARED, -LIMIT 9, -",
        "+LIMIT 3, +LIMIT 2, -LIMIT 3, -SHARED",
        "+SHARED, +SHARED, +SHARED, -LIMIT 3, +LIMIT 4",
        "+LIMIT 1, -LIMIT 1, -SHARED, -",
        "+, -LIMIT 2, -SHARED, -LIMIT 1024",
        "+SHARED, -, -LIMIT 1, +LIMIT 2, -LIMIT 2",
    ] {
        client.say("FLUSHALL");
        for (number, request) in requests.split(", ").enumerate() {
            let (expected, mode) = request.split_at(1);
            let token = client.number_or_nil(&format!("LOCK.ACQUIRE k {number} 60000 {mode}"));
            assert_eq!(token.is_some(), expected == "+", "request {number} of: {requests}");
        }
    }
}

#[test]
fn a_lock_has_at_most_1024_holders_with_limit_and_4096_with_shared() {
    let server = Server::start();
    let mut client = server.client();
    let acquire = "local granted = 0 for i = 1, 5000 do
        if redis.call('LOCK.ACQUIRE', KEYS[1], i, 60000, unpack(ARGV)) then granted = granted + 1 end
        end return granted";
    assert_eq!(client.call(&["EVAL", acquire, "1", "pool", "LIMIT", "1024"]), Value::Int(1_024));
    assert_eq!(client.call(&["EVAL", acquire, "1", "readers", "SHARED"]), Value::Int(4_096));
    let next = "LOCK.ACQUIRE readers next 60000 SHARED BLOCK 0";
    let mut next = Waiter::joins(&server, &mut client, next);
    client.release("readers", "1");
    next.token();
}

#[test]
fn memory_and_digest_of_a_key_include_all_holders() {
    let server = Server::start();
    let mut client = server.client();
    client.number("LOCK.ACQUIRE k a 60000 SHARED");
    let small = client.number("MEMORY USAGE k");
    let first = client.text("DEBUG DIGEST");
    for number in 1..1_000 {
        client.number(&format!("LOCK.ACQUIRE k a-reader-with-a-long-name-{number} 60000 SHARED"));
    }
    let large = client.number("MEMORY USAGE k");
    assert!((50..1_000).contains(&((large - small) / 999)), "{small}, {large}");
    assert_ne!(client.text("DEBUG DIGEST"), first);
}

/// `make bench-instructions` checks the cost of these calls.
#[test]
fn a_reader_comes_and_goes_among_4000_others() {
    let server = Server::start();
    let mut client = server.client();
    let fill = "for i = 1, 4000 do redis.call('LOCK.ACQUIRE', KEYS[1], i, 600000, 'SHARED') end";
    client.call(&["EVAL", fill, "1", "k"]);
    let come_and_go = "local released = 0 for i = 1, 1000 do
        redis.call('LOCK.ACQUIRE', KEYS[1], 'me', 600000, 'SHARED')
        released = released + redis.call('LOCK.RELEASE', KEYS[1], 'me') end return released";
    assert_eq!(client.call(&["EVAL", come_and_go, "1", "k"]), Value::Int(1_000));
    let empty = "local released = 0 for i = 1, 4000 do
        released = released + redis.call('LOCK.RELEASE', KEYS[1], i) end return released";
    assert_eq!(client.call(&["EVAL", empty, "1", "k"]), Value::Int(4_000));
    assert!(!client.exists("k"));
}

#[test]
fn readers_behind_a_writer_are_granted_when_it_stops_waiting() {
    for (timeout_ms, end) in
        [("0", "LOCK.RELEASE k w"), ("0", "CLIENT KILL ID {w}"), ("10000", "PING")]
    {
        check(&format!(
            "
            LOCK.ACQUIRE k r1 60000 SHARED                  -> t1
            w: LOCK.ACQUIRE k w 60000 BLOCK {timeout_ms}    -> waits
            r2: LOCK.ACQUIRE k r2 60000 SHARED BLOCK 0      -> waits
            {end}
            r2:                                             -> t2
            LOCK.FENCE k                                    -> t1
            "
        ));
    }
}

/// The key `inside` counts the clients that currently hold the lock `pool`.
#[test]
fn a_crowd_shares_three_permits_and_never_takes_a_fourth() {
    const CLIENTS: usize = 24;
    const TURNS: usize = 20;
    let mut server = Server::start();
    let most = AtomicI64::new(0);
    let work = |mut client: Client, name: usize| {
        for turn in 0..TURNS {
            client.number(&format!("LOCK.ACQUIRE pool {name}:{turn} 60000 LIMIT 3 BLOCK 0"));
            most.fetch_max(client.number("INCR inside"), Ordering::Relaxed);
            client.number("INCR entered");
            client.number("DECR inside");
            assert_eq!(client.release("pool", &format!("{name}:{turn}")), 1);
        }
    };
    std::thread::scope(|threads| {
        for name in 0..CLIENTS {
            let client = server.client();
            let work = &work;
            threads.spawn(move || work(client, name));
        }
    });
    assert_eq!(most.load(Ordering::Relaxed), 3);
    let mut client = server.client();
    assert_eq!(client.text("GET entered"), (CLIENTS * TURNS).to_string());
    assert!(!client.exists("pool"));
    server.assert_healthy();
}
