//! Waiters are granted the lock in the order in which the server received their requests. An owner
//! has only one position, even if it repeats its request on another connection.

use crate::support::{Server, Transcript, Waiter, blocked_clients, eventually, now};

#[test]
fn waiters_are_granted_in_the_order_of_their_requests() {
    let server = Server::start();
    let mut client = server.client();
    let mut last = client.acquired("k", "holder", 60_000);
    let ask = |number| format!("LOCK.ACQUIRE k w{number} 60000 BLOCK 0");
    let mut waiters: Vec<Waiter> =
        (0..20).map(|number| Waiter::joins(&server, &mut client, &ask(number))).collect();
    let mut holder = "holder".to_owned();
    for number in 0..waiters.len() {
        assert_eq!(client.release("k", &holder), 1);
        let token = waiters[number].token();
        assert!(token > last, "{token} is not above {last}");
        assert!(waiters[number + 1..].iter().all(Waiter::is_silent));
        last = token;
        holder = format!("w{number}");
    }
}

#[test]
fn the_lease_begins_at_the_grant() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                      -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0           -> waits
        ",
    );
    let shortened = now();
    at.check(
        "
        LOCK.EXTEND k alice 500 EXACT               -> 1
        LOCK.FENCE k t1                             => 0
        bob:                                        -> t2
        ",
    );
    let left = at.client.left_ms("k");
    let passed = shortened.elapsed().as_millis() as i64 + 1;
    assert!(passed + left >= 500 + 60_000, "{left} ms are left after {passed} ms");
}

/// Each connection sends one pipeline that waits for the lock, releases it, and waits again.
#[test]
fn commands_after_a_blocked_one_run_when_its_wait_ends() {
    const CONNECTIONS: usize = 40;
    const ROUNDS: usize = 5;
    let mut server = Server::start();
    let mut client = server.client();
    client.acquired("k", "holder", 60_000);
    let mut waiters: Vec<Waiter> = (0..CONNECTIONS)
        .map(|number| {
            let mut waiter = Waiter::asks(&server, "PING");
            for round in 0..ROUNDS {
                waiter.say(&format!("LOCK.ACQUIRE k w{number}.{round} 60000 BLOCK 0"));
                waiter.say(&format!("LOCK.RELEASE k w{number}.{round}"));
            }
            waiter
        })
        .collect();
    eventually("all clients wait", || {
        (blocked_clients(&mut client) == CONNECTIONS as i64).then_some(())
    });
    client.release("k", "holder");
    for waiter in &mut waiters {
        assert_eq!(waiter.reply(), "+PONG");
        let mut last = 0;
        for _ in 0..ROUNDS {
            let token = waiter.token();
            assert!(token > last, "{token} is not above {last}");
            assert_eq!(waiter.reply(), ":1", "it held the lock");
            last = token;
        }
    }
    assert_eq!(client.number("DBSIZE"), 0);
    server.assert_healthy();
}

#[test]
fn the_longest_lease_and_the_longest_wait_count() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                      -> t1
        # After the pause, both requests run before the first one can time out.
        CLIENT PAUSE 60000 WRITE
        one: LOCK.ACQUIRE k bob 600000 BLOCK 1000       -> waits
        two: LOCK.ACQUIRE k bob 50 BLOCK 0              -> waits
        CLIENT UNPAUSE
        one:                                            -> nil
        LOCK.RELEASE k alice                            -> 1
        two:                                            -> t2
        ",
    );
    assert!(at.client.left_ms("k") > 500_000);
}

/// A tenth of the connections is reserved for clients that do not wait, such as the holder.
#[test]
fn waiting_connections_of_one_owner_cannot_use_up_all_connections() {
    let server = Server::with(&["maxclients 50"]);
    let mut client = server.client();
    client.acquired("k", "alice", 60_000);
    let request = "LOCK.ACQUIRE k bob 60000 BLOCK 0";
    let mut waiters: Vec<_> =
        (0..45).map(|_| Waiter::joins(&server, &mut client, request)).collect();
    let _last = Waiter::asks(&server, request);
    assert!(waiters[0].reply().starts_with("-QUEUEFULL "), "the oldest connection is replaced");
    assert_eq!(server.client().release("k", "alice"), 1);
}
