//! A hold that has ended must not come back after a reload or a restart.

use super::persistence::with_each;
use crate::support::{Client, Server};

/// Commands that end the hold of `alice` on the key `{k}`.
const ENDS: [&str; 14] = [
    "FLUSHALL SYNC",
    "FLUSHALL ASYNC",
    "FLUSHDB SYNC",
    "FLUSHDB ASYNC",
    "LOCK.RELEASE {k} alice",
    "DEL {k}",
    "UNLINK {k}",
    "PEXPIRE {k} 0",
    "SET {k} x, DEL {k}",
    "SET s x, RENAME s {k}, DEL {k}",
    "RENAME {k} {k}:2",
    "RENAME {k} {k}:2, RENAME {k}:2 {k}",
    "MOVE {k} 1",
    "MOVE {k} 1, SELECT 1, MOVE {k} 0, SELECT 0",
];

/// Commands that do not end the hold of `alice` on the key `{k}`.
const HARMLESS: [&str; 2] = ["RENAME {k} {k}", "SWAPDB 0 1, SWAPDB 0 1"];

fn take_and(client: &mut Client, number: usize, steps: &str) -> (String, i64) {
    let key = format!("k{number}");
    let token = client.acquired(&key, "alice", 600_000);
    for step in steps.replace("{k}", &key).split(", ") {
        client.say(step);
    }
    (key, token)
}

/// Releases or breaks locks in every possible way, calls `recover` to reload or restart the server,
/// and checks that all locks are still free.
fn check(mut server: Server, recovery: &str, recover: impl FnOnce(&mut Server, &mut Client)) {
    let mut client = server.client();
    let ended: Vec<_> = ENDS
        .iter()
        .enumerate()
        .map(|(number, steps)| take_and(&mut client, number, steps))
        .collect();
    let held: Vec<_> = HARMLESS
        .iter()
        .enumerate()
        .map(|(n, steps)| take_and(&mut client, 100 + n, steps))
        .collect();
    recover(&mut server, &mut client);
    let mut client = server.client();
    for ((key, token), steps) in ended.iter().zip(ENDS) {
        for (db, key) in [(0, key.clone()), (0, format!("{key}:2")), (1, key.clone())] {
            client.say(&format!("SELECT {db}"));
            let what = format!("{steps}, then {recovery}: {key} in database {db}");
            assert!(!client.is_live(&key, *token), "{what}");
            assert_eq!(client.number(&format!("LOCK.EXTEND {key} alice 1000")), 0, "{what}");
            let next = client.acquired(&key, "bob", 600_000);
            assert!(next > *token || key.ends_with(":2"), "{what}: {next} after {token}");
        }
        client.say("SELECT 0");
    }
    for ((key, token), steps) in held.iter().zip(HARMLESS) {
        assert_eq!(client.fence(key), Some(*token), "{steps}, then {recovery}");
    }
    server.assert_healthy();
}

#[test]
fn no_ended_hold_comes_back() {
    const AOF: [&str; 2] = ["appendonly yes", "appendfsync always"];
    check(Server::start(), "nothing", |_, _| {});
    check(Server::start(), "DEBUG RELOAD", |_, client| drop(client.say("DEBUG RELOAD")));
    check(Server::with(&AOF), "DEBUG LOADAOF", |_, client| drop(client.say("DEBUG LOADAOF")));
    with_each(|persistence| {
        check(persistence.server(), persistence.name, |server, client| {
            (persistence.save)(client);
            server.crash();
        });
    });
}
