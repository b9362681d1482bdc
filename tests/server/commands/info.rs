//! `LOCK.INFO` describes one lock. `LOCK.LIST` returns every lock exactly once.

use crate::support::info::{field, integer, list};
use crate::support::{Server, Transcript, Waiter, eventually};
use redis::Value;
use std::collections::BTreeSet;

/// Masks the times in a reply, because they differ from run to run.
fn without_times(reply: &str) -> String {
    let mut is_time = false;
    let masked = reply.split(' ').map(|part| {
        let was_time =
            std::mem::replace(&mut is_time, ["ttl-ms,", "held-ms,", "waited-ms,"].contains(&part));
        if was_time && part.len() > 1 { "*," } else { part }
    });
    masked.collect::<Vec<_>>().join(" ")
}

#[test]
fn holders_and_the_wait_queue_are_shown_in_order() {
    let mut at = Transcript::start();
    at.check(
        "
        alice: LOCK.ACQUIRE k alice 60000 LIMIT 3 SESSION COOLDOWN 5000 -> t1
        LOCK.ACQUIRE k bob 60000 SHARED                                 -> t2
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0                       -> waits
        dave: LOCK.ACQUIRE k dave 60000 BLOCK 0 LIMIT 7                 -> waits
        again: LOCK.ACQUIRE k carol 60000 BLOCK 0                       -> waits
        ",
    );
    let t1 = at.token("t1");
    let t2 = at.token("t2");
    let id = at.call("alice", "CLIENT ID");
    let expected = format!(
        "[role, master, mode, limit, limit, 3, holders, 2, waiters, 2, lowest-token, {t1}, held-by, [\
         [owner, alice, token, {t1}, ttl-ms, *, held-ms, *, stage, live, session, {id}, cooldown-ms, 5000], \
         [owner, bob, token, {t2}, ttl-ms, *, held-ms, *, stage, live, session, nil, cooldown-ms, 0]], queue, [\
         [position, 1, owner, carol, mode, exclusive, limit, nil, waited-ms, *, keep-ms, nil], \
         [position, 2, owner, dave, mode, limit, limit, 7, waited-ms, *, keep-ms, nil]]]"
    );
    assert_eq!(without_times(&at.call("", "LOCK.INFO k")), expected);
}

#[test]
fn a_hold_that_cools_down_has_no_live_token() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 20 COOLDOWN 600000     -> t1
        LOCK.FENCE k                                => nil
        ",
    );
    let info = at.client.lock_info("k");
    assert_eq!(*field(&info, "lowest-token"), Value::Nil);
    let hold = &list(&info, "held-by")[0];
    assert_eq!(*field(hold, "stage"), Value::BulkString("cooling".into()));
    assert!((500_000..=600_000).contains(&integer(hold, "ttl-ms")), "{hold:?}");
}

#[test]
fn the_times_are_those_of_the_server() {
    let server = Server::start();
    let mut client = server.client();
    let started = crate::support::now();
    client.acquired("k", "alice", 100_000);
    let _waiter = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 1000 BLOCK 0");
    let info = eventually("both times pass", || {
        let info = client.lock_info("k");
        let waited = integer(&list(&info, "queue")[0], "waited-ms");
        (integer(&list(&info, "held-by")[0], "held-ms") >= 20 && waited >= 20).then_some(info)
    });
    let passed = started.elapsed().as_millis() as i64 + 1;
    let hold = &list(&info, "held-by")[0];
    let waiter = &list(&info, "queue")[0];
    assert!(integer(waiter, "waited-ms") <= passed, "{waiter:?}");
    assert!(integer(hold, "held-ms") <= passed, "{hold:?}");
    assert!((100_000 - passed..100_000).contains(&integer(hold, "ttl-ms")), "{hold:?}");
}

#[test]
fn an_owner_sees_its_own_lease_and_position() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000              -> t1
        LOCK.ACQUIRE k bob 60000 QUEUE 60000    -> nil
        LOCK.ACQUIRE k carol 60000 QUEUE 60000  -> nil
        ",
    );
    let listed = |at: &mut Transcript, owner| {
        let reply = at.client.say(&format!("LOCK.INFO k OWNER {owner}"));
        [list(&reply, "held-by").len(), list(&reply, "queue").len()]
    };
    assert_eq!(["alice", "carol", "dave"].map(|it| listed(&mut at, it)), [[1, 0], [0, 1], [0, 0]]);
    let reply = at.client.say("LOCK.INFO k OWNER carol");
    assert_eq!(integer(&reply, "waiters"), 2);
    assert_eq!(integer(&list(&reply, "queue")[0], "position"), 2);
    assert!((1..=60_000).contains(&integer(&list(&reply, "queue")[0], "keep-ms")), "{reply:?}");
}

#[test]
fn a_hundred_holders_and_waiters_are_listed_and_all_are_counted() {
    let server = Server::start();
    let mut client = server.client();
    for number in 0..150 {
        client.number(&format!("LOCK.ACQUIRE k reader{number} 600000 SHARED"));
    }
    let ask = |number| Waiter::asks(&server, &format!("LOCK.ACQUIRE k w{number} 600000 BLOCK 0"));
    let _waiters: Vec<Waiter> = (0..150).map(ask).collect();
    let info = eventually("all clients wait", || {
        let info = client.lock_info("k");
        (integer(&info, "waiters") == 150).then_some(info)
    });
    assert_eq!(integer(&info, "holders"), 150);
    assert_eq!([list(&info, "held-by").len(), list(&info, "queue").len()], [100, 100]);
    let info = client.say("LOCK.INFO k COUNT 120");
    assert_eq!([list(&info, "held-by").len(), list(&info, "queue").len()], [120, 120]);
}

#[test]
fn in_resp3_the_reply_is_a_map() {
    let server = Server::start();
    let mut wire = crate::support::resp::Wire::connect(server.port());
    wire.send(b"HELLO 3\r\nLOCK.INFO k\r\n").expect("the server listens");
    wire.raw_reply().expect("a greeting");
    let reply = wire.raw_reply().expect("a map");
    assert!(reply.starts_with(b"%8\r\n$4\r\nrole\r\n$6\r\nmaster\r\n"), "{}", reply.escape_ascii());
}

/// A client acquires and releases other locks between the calls of LOCK.LIST.
#[test]
fn every_lock_that_stays_is_listed_exactly_once() {
    type Page = (String, Vec<Vec<redis::Value>>);
    let server = Server::start();
    let mut client = server.client();
    for key in 0..1_000 {
        client.acquired(&format!("stays:{key}"), "alice", 600_000);
    }
    let mut cursor = "0".to_owned();
    let mut seen = BTreeSet::new();
    for turn in 1.. {
        let reply = client.say(&format!("LOCK.LIST {cursor} MATCH stays:* COUNT 10"));
        let (next, locks): Page = redis::from_redis_value(reply).expect("a cursor and locks");
        for lock in locks {
            let key: String = redis::from_redis_value(lock[1].clone()).expect("the key");
            assert!(seen.insert(key), "a lock is listed twice");
        }
        client.acquired(&format!("comes:{turn}"), "bob", 600_000);
        client.release(&format!("comes:{}", turn / 2), "bob");
        cursor = next;
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(seen.len(), 1_000);
}
