//! Commits at the limits of their size and of their lease.

use super::counted;
use crate::support::Server;
use redis::Value;

#[test]
fn a_commit_has_at_most_1000_commands() {
    let mut server = Server::start();
    let mut client = server.client();
    let token = client.acquired("k", "alice", 600_000);
    let commit = |count| format!("LOCK.COMMIT k {token} {}", counted(&vec!["INCR n"; count]));
    for count in [1_001, 100_000] {
        let error = client.error_of(&commit(count));
        assert_eq!(error, "ERR LOCK.COMMIT has run nothing: it takes 1 to 1000 commands");
    }
    assert_eq!(client.say(&commit(1_000)), Value::Array((1..=1_000).map(Value::Int).collect()));
    server.assert_healthy();
}

#[test]
fn arguments_and_replies_may_have_any_bytes_and_megabytes() {
    let server = Server::start();
    let mut client = server.client();
    let token = client.acquired("k", "alice", 600_000).to_string();
    let value: Vec<u8> = (0..=255).cycle().take(8 << 20).collect();
    let key: &[u8] = b"\0\r\n";
    let start: [&[u8]; 3] = [b"LOCK.COMMIT", b"k", token.as_bytes()];
    let commands: [&[u8]; 7] = [b"3", b"SET", key, &value, b"2", b"GET", key];
    let reply = client.call(&[&start[..], &commands].concat());
    assert!(reply == Value::Array(vec![Value::Okay, Value::BulkString(value)]));

    // The server repeats the key in this error.
    let commands: [&[u8]; 4] = [b"3", b"XPENDING", b"a\r\n+OK\xff", b"\0"];
    let error = client.error(&[&start[..], &commands].concat());
    assert!(error.starts_with("HALTED at command 1, ") && error.contains("NOGROUP"), "{error}");
    assert_eq!(client.text("ECHO next"), "next");
}

/// Each lease ends while the server runs a commit, or between two commits.
#[test]
fn a_lease_that_ends_tears_no_commit() {
    let server = Server::start();
    let mut client = server.client();
    let commands = counted(&[&["DECR from"][..], &["GET from"; 200], &["INCR to"]].concat());
    let mut commits = 0;
    for ttl_ms in (1..).take(10_000) {
        let token = client.acquired(&format!("k{ttl_ms}"), "alice", ttl_ms);
        let commit = format!("LOCK.COMMIT k{ttl_ms} {token} {commands}");
        let words = Vec::from_iter(commit.split(' '));
        let error = loop {
            match client.try_call(&words) {
                Ok(_) => commits += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(error.code(), Some("STALE"));
        if ttl_ms >= 20 && commits >= 20 {
            break;
        }
    }
    assert_eq!(client.texts("MGET from to"), [-commits, commits].map(|it| it.to_string()));
}
