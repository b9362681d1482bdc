//! A command behaves the same with and without `LOCK.GUARD`, for example in transactions, in
//! scripts and on replicas.

use super::alone_and_beside;
use crate::support::Server;

#[test]
fn arguments_and_replies_may_have_any_bytes_and_megabytes() {
    alone_and_beside(|settings| {
        let server = Server::with(settings);
        let mut client = server.client();
        let token = client.acquired("k", "alice", 600_000).to_string();
        let value: Vec<u8> = (0..=255).cycle().take(8 << 20).collect();
        let guard = [&b"LOCK.GUARD"[..], b"k", token.as_bytes(), b"SET", b"\0\r\n", &value];
        client.call(&guard);
        assert!(client.bytes(&[&guard[..], &[b"GET"]].concat()) == value);
    });
}
