//! The cost of a restart without an AOF, and the warning in the log.

use crate::support::Server;

/// Checks that the log has a warning with this cost, and with the cure.
fn assert_warns(server: &Server, cost: &str) {
    let log = server.log();
    let line = log.lines().find(|line| line.contains(cost)).expect(cost);
    assert!(line.contains(" # ") && line.contains("CONFIG SET appendonly yes"), "{line}");
}

#[test]
fn without_files_a_clean_restart_frees_all_locks() {
    let mut server = Server::start();
    assert_warns(&server, "even a clean restart frees all locks");
    server.client().acquired("k", "alice", 600_000);
    server.stop();
    server.start_again();
    server.client().acquired("k", "bob", 600_000);
}

#[test]
fn after_a_crash_a_snapshot_brings_a_released_hold_back() {
    let mut server = Server::with(&["save 3600 1"]);
    assert_warns(&server, "a crash frees held locks, and brings released ones back");
    let mut client = server.client();
    let released = client.acquired("k", "alice", 600_000);
    client.say("SAVE");
    client.release("k", "alice");
    let held = client.acquired("k", "bob", 600_000);
    server.crash();
    let mut client = server.client();
    assert!(client.is_live("k", released));
    assert!(!client.is_live("k", held));
}
