//! A start that truncates the AOF can leave an open MULTI in it, so the module rewrites the AOF.

use super::aof_file;
use crate::support::{Server, until};
use std::fs;

const REWRITING: &str = "rewriting the AOF, because this start has truncated it";

fn sell(server: &Server) {
    let mut client = server.client();
    client.say("DEL sale");
    let token = client.acquired("sale", "alice", 600_000);
    client.say(&format!("LOCK.COMMIT sale {token} 2 INCR sold 3 RPUSH winners somebody"));
}

/// Returns the numbers of coupons and of winners.
fn sales(server: &Server) -> [i64; 2] {
    ["INCRBY sold 0", "LLEN winners"].map(|command| server.client().number(command))
}

/// Returns a server that has started after a power failure in the second command of a commit.
fn after_cut_commit(settings: &[&str]) -> Server {
    let usual = ["appendonly yes", "appendfsync always", "redislock.allow-second-holder yes"];
    let mut server = Server::with(&[&usual, settings].concat());
    server.client().say("SET other data");
    sell(&server);
    server.kill();
    let path = aof_file::path(&server);
    let bytes = fs::read(&path).expect("an AOF file");
    let end = bytes.windows(7).rposition(|it| it == b"winners").expect("the second command");
    fs::write(path, &bytes[..end]).expect("our own file");
    server.start_again();
    server
}

#[test]
fn the_start_after_a_truncation_tears_no_commit() {
    let mut server = after_cut_commit(&[]);
    sell(&server);
    assert!(server.log().contains(REWRITING));
    until("the rewrite ends", || server.log().contains("AOF rewrite finished successfully"));
    server.crash();
    assert_eq!(sales(&server), [1, 1]);
    assert_eq!(server.log().matches(REWRITING).count(), 1);
}

/// Most servers then remove the open MULTI themselves, and exit once.
#[test]
fn a_stop_during_the_rewrite_loses_nothing() {
    let mut server = after_cut_commit(&["rdb-key-save-delay 100000000"]);
    sell(&server);
    assert_eq!(server.client().info("aof_rewrite_in_progress"), "1");
    server.stop();
    if server.start_or_end().is_some() {
        assert!(server.log().contains("the truncated file is not the last file"));
        server.start_again();
    }
    assert_eq!(sales(&server), [1, 1]);
}

#[test]
fn without_the_command_the_log_names_the_danger() {
    let server = after_cut_commit(&["rename-command BGREWRITEAOF \"\""]);
    assert!(server.log().contains("cannot rewrite the truncated AOF"));
}
