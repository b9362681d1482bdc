//! Shared, exclusive and limited requests wait in the same queue: first come, first served.

use crate::support::{Client, Server, check};
use std::sync::atomic::{AtomicI64, Ordering};

#[test]
fn readers_behind_a_writer_are_granted_when_it_stops_waiting() {
    for (timeout_ms, end) in
        [("0", "LOCK.RELEASE k w"), ("0", "CLIENT KILL ID {w}"), ("2000", "PING")]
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
