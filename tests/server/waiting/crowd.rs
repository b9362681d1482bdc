//! Thousands of clients wait for one lock, and many of them disconnect.

use super::make_room_for_a_crowd;
use crate::support::resp::Wire;
use crate::support::{Server, blocked_clients, eventually};

/// `make bench-instructions` checks that a hand-over costs no more in a long queue.
#[test]
fn thousands_of_waiters_are_served_in_order() {
    const CLIENTS: usize = 2_000;
    let _room = make_room_for_a_crowd();
    let mut random = crate::support::random();
    let mut server = Server::with(&["redislock.max-waiters 5000"]);
    let mut client = server.client();
    client.acquired("k", "holder", 600_000);
    let mut waiters: Vec<Option<Wire>> = Vec::new();
    for number in 0..CLIENTS {
        let mut wire = Wire::small(server.port());
        let call = format!("LOCK.ACQUIRE k w{number} 600000 BLOCK 0\r\n");
        wire.send(call.as_bytes()).expect("the server listens");
        // With I/O threads, the server can run requests of different connections in any order.
        eventually("the next client waits", || {
            (blocked_clients(&mut client) == number as i64 + 1).then_some(())
        });
        waiters.push(Some(wire));
    }
    // About a third of the clients disconnect.
    for waiter in &mut waiters {
        waiter.take_if(|_| random.u8(..3) == 0);
    }
    let alive: Vec<usize> = (0..CLIENTS).filter(|&number| waiters[number].is_some()).collect();
    eventually("the server knows who is gone", || {
        (blocked_clients(&mut client) == alive.len() as i64).then_some(())
    });
    let mut holder = "holder".to_owned();
    let mut last = 0;
    for &number in &alive {
        assert_eq!(client.release("k", &holder), 1, "{holder} holds the lock");
        let reply = waiters[number].as_mut().expect("it is alive").reply().expect("a token");
        let token: i64 = reply.parse().expect("a token");
        assert!(token > last, "{token} is not above {last}");
        holder = format!("w{number}");
        last = token;
    }
    assert_eq!(client.release("k", &holder), 1);
    assert_eq!(client.number("DBSIZE"), 0);
    assert_eq!(client.info("redislock_waiters"), "0");
    server.assert_healthy();
}

/// FLUSHALL frees hundreds of locks, each with a waiter.
#[test]
fn a_flush_grants_every_lock_to_its_next_waiter() {
    const LOCKS: usize = 500;
    let _room = make_room_for_a_crowd();
    let mut server = Server::start();
    let mut client = server.client();
    let ask = |number| {
        let mut wire = Wire::small(server.port());
        client.acquired(&format!("k{number}"), "holder", 600_000);
        let call = format!("LOCK.ACQUIRE k{number} waiter 600000 BLOCK 0\r\n");
        wire.send(call.as_bytes()).expect("the server listens");
        wire
    };
    let mut waiters: Vec<Wire> = (0..LOCKS).map(ask).collect();
    eventually("all clients wait", || (blocked_clients(&mut client) == LOCKS as i64).then_some(()));
    client.say("FLUSHALL");
    for (number, waiter) in waiters.iter_mut().enumerate() {
        let token: i64 = waiter.reply().expect("a token").parse().expect("a token");
        assert!(client.is_live(&format!("k{number}"), token));
    }
    server.assert_healthy();
}

#[test]
fn a_server_that_becomes_a_replica_turns_thousands_of_waiters_away() {
    const QUEUED: usize = 10_000;
    const BLOCKED: usize = 300;
    let _room = make_room_for_a_crowd();
    let mut server = Server::start();
    let mut client = server.client();
    client.acquired("k", "holder", 600_000);
    let mut wire = Wire::connect(server.port());
    let request = |number| format!("LOCK.ACQUIRE k queued{number} 600000 QUEUE 600000\r\n");
    wire.send((0..QUEUED).map(request).collect::<String>().as_bytes()).expect("it listens");
    (0..QUEUED).for_each(|_| assert_eq!(wire.reply().expect("a reply"), "nil"));
    let ask = |number| {
        let mut wire = Wire::small(server.port());
        let request = format!("LOCK.ACQUIRE k blocked{number} 600000 BLOCK 0\r\n");
        wire.send(request.as_bytes()).expect("the server listens");
        wire
    };
    let waiters: Vec<Wire> = (0..BLOCKED).map(ask).collect();
    eventually("all clients wait", || {
        (blocked_clients(&mut client) == BLOCKED as i64).then_some(())
    });
    client.say("REPLICAOF 127.0.0.1 1");
    for field in ["redislock_waiters", "redislock_queued"] {
        assert_eq!(client.info(field), "0", "{field}");
    }
    for mut waiter in waiters {
        let reply = waiter.reply().expect("a reply");
        assert!(reply.starts_with("UNBLOCKED "), "{reply}");
    }
    client.promote_without_pause();
    assert_eq!(client.release("k", "holder"), 1);
    client.acquired("k", "next", 60_000);
    server.assert_healthy();
}
