//! The cost of many holds with NOTIFY.

use super::memory::used;
use crate::support::resp::Wire;
use crate::support::{Client, Server, Transcript, eventually};
use std::net::TcpListener;

const LOCKS: i64 = 50_000;

/// The channel of all locks, as a Lua expression.
const ONE_CHANNEL: &str = "'many'";
/// Another channel for each lock.
const OWN_CHANNELS: &str = "'many' .. i";

/// Acquires many locks with NOTIFY. Returns the memory that their channels need, in bytes.
fn listen(client: &mut Client, channel: &str) -> i64 {
    let for_all = |call: &str| format!("for i = 1, {LOCKS} do redis.call({call}) end");
    client.call(&["EVAL", &for_all("'LOCK.ACQUIRE', 'k' .. i, 'ann', 600000"), "0"]);
    let before = used(client);
    let extend = format!("'LOCK.EXTEND', 'k' .. i, 'ann', 600000, 'NOTIFY', {channel}");
    client.call(&["EVAL", &for_all(&extend), "0"]);
    used(client) - before
}

/// Runs a command, and returns the memory in use before any background work has run.
fn used_right_after(client: &mut Client, command: &str) -> i64 {
    for line in ["MULTI", command, "INFO memory"] {
        client.say(line);
    }
    let replies = format!("{:?}", client.say("EXEC"));
    let (_, rest) = replies.split_once("used_memory:").expect("a field of INFO");
    rest.chars().take_while(char::is_ascii_digit).collect::<String>().parse().expect("bytes")
}

#[test]
fn a_channel_needs_less_memory_than_a_lock() {
    let server = Server::start();
    let each = listen(&mut server.client(), OWN_CHANNELS) / LOCKS;
    assert!(each < 200, "{each} bytes for each channel");
}

#[test]
fn holds_share_their_channel() {
    let server = Server::start();
    let each = listen(&mut server.client(), ONE_CHANNEL) / LOCKS;
    assert!(each < 8, "{each} bytes for each hold");
}

#[test]
fn owners_hear_of_a_flush_after_the_command_and_without_the_servers_cron() {
    let server = Server::with(&["hz 1"]);
    listen(&mut server.client(), ONE_CHANNEL);
    Transcript::on(server).check(
        "
        listener: SUBSCRIBE losses                      -> [subscribe, losses, 1]
        LOCK.ACQUIRE last bob 600000 NOTIFY losses      -> t1
        MULTI                                           -> OK
        FLUSHALL ASYNC                                  -> QUEUED
        PUBLISH losses flushed                          -> QUEUED
        EXEC                                            -> [OK, 1]
        listener:                                       -> [message, losses, flushed]
        listener:                                       -> [message, losses, bob]
        ",
    );
}

#[test]
fn all_owners_hear_of_a_demotion_without_the_servers_cron() {
    let server = Server::with(&["hz 1"]);
    listen(&mut server.client(), ONE_CHANNEL);
    let master = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = master.local_addr().expect("a port").port();
    let mut subscriber = Wire::connect(server.port());
    subscriber.send(b"SUBSCRIBE many\r\n").expect("the server listens");
    subscriber.reply().expect("a subscription");
    server.client().say(&format!("REPLICAOF 127.0.0.1 {port}"));
    for _ in 0..LOCKS {
        assert_eq!(subscriber.reply().expect("a message"), "[message, many, ann]");
    }
}

#[test]
fn a_demotion_frees_the_channels_in_the_background() {
    let server = Server::start();
    let mut client = server.client();
    let channels = listen(&mut client, OWN_CHANNELS);
    let full = used(&mut client);
    // This master never replies, so the server keeps its locks.
    let master = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let demote = format!("REPLICAOF 127.0.0.1 {}", master.local_addr().expect("a port").port());
    let freed = full - used_right_after(&mut client, &demote);
    assert!(freed < channels / 4, "the command has freed {freed} bytes");
    eventually("the memory is free", || {
        (full - used(&mut client) > channels * 3 / 4).then_some(())
    });
}
