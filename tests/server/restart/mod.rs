//! Tests the lease file: a restart frees no held lock, and a server without the file grants none.

mod failures;
mod forgotten;
mod machine;
mod roles;
mod writes;

use crate::support::info::{field, list};
use crate::support::{Client, Server, until};
use redis::Value;
use std::fs;

const HOUR_MS: u64 = 3_600_000;
const SNAPSHOTS: &str = "save 3600 1";
const AOF: &str = "appendonly yes";
const OPT_OUT: &str = "redislock.allow-second-holder yes";

/// Kills the server, and gives its lease file another inode. The server cannot tell that from a
/// crash of the machine. The engine's tests also lose the pages without an fsync.
pub fn crash_machine(server: &mut Server) {
    server.kill();
    let copy = server.directory().join("copy");
    fs::copy(server.lease_file(), &copy).expect("a lease file");
    fs::rename(&copy, server.lease_file()).expect("our own files");
    server.start_again();
}

/// Runs the two commands that the manual gives for ending a wait.
pub fn opt_out_and_back(client: &mut Client) {
    client.say(&format!("CONFIG SET {OPT_OUT}"));
    client.say("CONFIG SET redislock.allow-second-holder no");
}

/// Returns the owner that LOCK.INFO shows for the first hold.
fn shown_owner(client: &mut Client, key: &str) -> String {
    match field(&list(&client.lock_info(key), "held-by")[0], "owner") {
        Value::BulkString(owner) => String::from_utf8(owner.clone()).expect("text"),
        other => panic!("no owner: {other:?}"),
    }
}

#[track_caller]
pub fn assert_forgotten(client: &mut Client, key: &str, token: i64) {
    assert!(!client.is_live(key, token), "the token is live");
    assert!(shown_owner(client, key).starts_with("redislock:forgotten:"));
    assert_eq!(client.acquire(key, "stranger", 1_000), None, "a second holder");
}

pub fn await_log(server: &Server, text: &str) {
    until(&format!("the log says: {text}"), || server.log().contains(text));
}
