//! `LOCK.ACQUIRE`: who is granted a lock, and what a repeated request returns.

use crate::support::{Client, Server, now};
use redis::Value;

#[test]
fn a_repeated_request_extends_the_lease_and_never_shortens_it() {
    let server = Server::start();
    let mut client = server.client();
    client.acquired("k", "alice", 100_000);
    let asked = now();
    client.acquired("k", "alice", 200_000);
    client.acquired("k", "alice", 1);
    let left = client.left_ms("k");
    let passed = asked.elapsed().as_millis() as i64 + 1;
    assert!((200_000 - passed..=200_000).contains(&left));
}

#[test]
fn every_grant_of_a_key_has_a_larger_token() {
    let server = Server::start();
    let mut client = server.client();
    let mut last = [0; 3];
    for round in 0..300 {
        let key = format!("k{}", round % 3);
        let token = client.acquired(&key, "alice", 60_000);
        assert!(token > last[round % 3] && token < 1 << 53, "{token} after {last:?}");
        last[round % 3] = token;
        assert_eq!(client.release(&key, "alice"), 1);
    }
}

fn acquire(client: &mut Client, key: &[u8], owner: &[u8]) -> Value {
    client.call(&[b"LOCK.ACQUIRE".as_slice(), key, owner, b"60000"])
}

fn release(client: &mut Client, key: &[u8], owner: &[u8]) -> Value {
    client.call(&[b"LOCK.RELEASE".as_slice(), key, owner])
}

/// Returns byte strings that are easily confused with each other.
fn odd_names() -> Vec<Vec<u8>> {
    let short =
        ["a", "A", "a\0", "\0a", "\0", "\0\0", " ", "\r\n", "$-1\r\n", "%s%n", "redislock:nobody"];
    let mut names: Vec<Vec<u8>> = short.map(|name| name.as_bytes().to_vec()).to_vec();
    names.extend([vec![0xff], vec![0xfe], b"\xc3\x28".to_vec()]);
    for length in [15, 16, 17, 22, 23, 24, 511, 512] {
        names.push(vec![b'o'; length]);
        names.push([&vec![b'o'; length - 1][..], b"\0"].concat());
    }
    names
}

#[test]
fn keys_may_have_any_bytes() {
    let server = Server::start();
    let mut client = server.client();
    let keys = [odd_names(), vec![vec![], vec![b'k'; 70_000]]].concat();
    for key in &keys {
        assert!(matches!(acquire(&mut client, key, b"alice"), Value::Int(_)));
    }
    assert_eq!(client.number("DBSIZE"), keys.len() as i64);
    for key in &keys {
        assert_eq!(acquire(&mut client, key, b"bob"), Value::Nil, "{}", key.escape_ascii());
        assert_eq!(release(&mut client, key, b"alice"), Value::Int(1));
    }
    assert_eq!(client.number("DBSIZE"), 0);
}

#[test]
fn owners_may_have_any_bytes_and_only_equal_bytes_are_the_same_owner() {
    let server = Server::start();
    let mut client = server.client();
    for owner in odd_names() {
        let token = acquire(&mut client, b"k", &owner);
        assert!(matches!(token, Value::Int(_)));
        for other in odd_names().iter().filter(|&other| *other != owner) {
            assert_eq!(acquire(&mut client, b"k", other), Value::Nil);
            assert_eq!(release(&mut client, b"k", other), Value::Int(0));
        }
        assert_eq!(acquire(&mut client, b"k", &owner), token);
        assert_eq!(release(&mut client, b"k", &owner), Value::Int(1));
    }
}
