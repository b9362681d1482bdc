//! Runs every read that `LOCK.GUARD` allows, on keys of every type.

use super::alone_and_beside;
use super::scan::{KEYS, assert_same_replies, guarded_in, refill, replies};
use crate::support::resp::Wire;
use crate::support::{Server, Transcript, in_repository};
use std::collections::BTreeSet;

/// The arguments to try with each command. `K` stands for a key. No reply depends on the time.
const ARGS: [&str; 32] = [
    "K",
    "K K",
    "K nothing",
    "K K IDX WITHMATCHLEN",
    "K 0",
    "K -3",
    "K 1 WITHVALUES",
    "K a",
    "K a a",
    "K f x",
    "K - +",
    "K + -",
    "K 0 -1",
    "K 0 9",
    "K 0 9 WITHSCORES",
    "K 0 9 SUM",
    "K 0 9 EXACT a",
    "K ALPHA",
    "K group",
    "K GET u8 0",
    "K FIELDS 1 f",
    "K a FIELDS 1 f",
    "K MEMBERS 1 a",
    "K 13 38 9 km WITHCOORD WITHDIST",
    "K a 9 km",
    "K FROMMEMBER a BYRADIUS 9 km WITHHASH",
    "1 K",
    "2 nothing K",
    "2 K K WITHSCORES",
    "ENCODING K",
    "GROUPS K",
    "STREAM K FULL",
];

/// Returns the reads that LOCK.GUARD allows on this server.
pub fn guarded_reads(server: &Server) -> Vec<String> {
    let mut commands = guarded_in(server, "read");
    assert!(commands.len() > 70, "{commands:?}");
    commands.push("memory usage".into());
    commands
}

pub fn calls_of(command: &str, keys: &[&str]) -> Vec<String> {
    let args = keys.iter().flat_map(|key| ARGS.map(|args| args.replace('K', key)));
    args.map(|args| format!("{command} {args}")).collect()
}

fn with_prefix(prefix: &str, calls: &[String]) -> Vec<String> {
    calls.iter().map(|call| format!("{prefix} {call}")).collect()
}

/// The server is full, and the user may only read.
fn compare(protocol: u8) {
    alone_and_beside(|settings| {
        let mut at = Transcript::with(settings);
        let commands = guarded_reads(&at.server);
        let mut wire = Wire::connect(at.server.port());
        refill(&mut wire);
        // Only newer servers have these types.
        replies(&mut wire, &["ARSET array 0 a b", "PHSET paths a FIELDS 1 f x"].map(String::from));
        let token = at.client.acquired("k", "alice", 600_000);
        at.check(
            "
            ACL SETUSER reader on nopass %R~* +@read +lock.guard +ping
            replica: SYNC
            CONFIG SET maxmemory 1
            SET string x    -> OOM...
            ",
        );
        let greeting = replies(&mut wire, &[format!("HELLO {protocol} AUTH reader x")]);
        assert_ne!(greeting[0][0], b'-');
        for command in commands {
            let alone = calls_of(&command, &[&KEYS[..], &["array", "paths"]].concat());
            let expected = replies(&mut wire, &alone);
            let seen = replies(&mut wire, &with_prefix(&format!("LOCK.GUARD k {token}"), &alone));
            assert_same_replies(&alone, &expected, &seen);
            let has_worked = expected.iter().any(|reply| reply[0] != b'-');
            assert!(has_worked, "no arguments suit {command}");
        }
        at.check("replica: -> []");
        at.server.assert_healthy();
    });
}

#[test]
fn every_read_has_its_own_reply_and_replicates_nothing_in_resp2() {
    compare(2);
}

#[test]
fn every_read_has_its_own_reply_and_replicates_nothing_in_resp3() {
    compare(3);
}

#[test]
fn no_read_runs_with_a_stale_token() {
    let server = Server::start();
    let mut wire = Wire::connect(server.port());
    refill(&mut wire);
    let commands = guarded_reads(&server);
    let token = server.client().acquired("k", "alice", 600_000);
    let calls: Vec<_> = commands.iter().flat_map(|it| calls_of(it, &["string"])).collect();
    let calls = with_prefix(&format!("LOCK.GUARD k {}", token - 1), &calls);
    for (call, reply) in calls.iter().zip(replies(&mut wire, &calls)) {
        assert!(reply.starts_with(b"-STALE "), "{call}: {}", reply.escape_ascii());
    }
}

/// The rule for cluster slots finds the keys in the same way.
#[test]
fn every_read_is_refused_on_the_key_of_the_lock() {
    let server = Server::start();
    let mut wire = Wire::connect(server.port());
    let commands = guarded_reads(&server);
    let token = server.client().acquired("lock", "alice", 600_000);
    for command in commands {
        let calls = calls_of(&command, &["lock"]);
        let keys = replies(&mut wire, &with_prefix("COMMAND GETKEYS", &calls));
        let seen = replies(&mut wire, &with_prefix(&format!("LOCK.GUARD lock {token}"), &calls));
        let mut refusals = 0;
        for (call, (keys, seen)) in calls.iter().zip(keys.iter().zip(&seen)) {
            if String::from_utf8_lossy(keys).contains("\r\nlock\r\n") {
                let refusal = b"-ERR LOCK.GUARD cannot change the key of the lock, or read it";
                assert!(seen.starts_with(refusal), "{call}: {}", seen.escape_ascii());
                refusals += 1;
            }
        }
        assert!(refusals > 0, "no arguments suit {command}");
    }
}

#[test]
fn the_command_reference_lists_the_reads_and_the_writes() {
    let page = std::fs::read_to_string(in_repository("docs/COMMANDS.md")).expect("text");
    let server = Server::start();
    for (category, first_word) in [("read", "ARCOUNT"), ("write", "APPEND")] {
        let list = page.split("```text\n").find(|block| block.starts_with(first_word));
        let list = list.and_then(|block| block.split("```").next()).expect("a list");
        let listed: BTreeSet<_> = list.split_whitespace().map(str::to_lowercase).collect();
        for command in guarded_in(&server, category) {
            assert!(listed.contains(&command), "the list of each {category} lacks {command}");
        }
    }
}
