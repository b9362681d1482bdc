//! `LOCK.LIST` returns every lock exactly once, and can filter the locks.

use crate::support::Server;
use std::collections::BTreeSet;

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
