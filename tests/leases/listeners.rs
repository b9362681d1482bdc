//! The cost of many holds with NOTIFY.

use super::memory::used;
use crate::support::resp::Wire;
use crate::support::{Client, Server, Transcript, eventually};
use std::net::TcpListener;

const LOCKS: i64 = 50_000;

/// Acquires many locks with NOTIFY. Returns the memory that their channels need, in bytes.
fn listen(client: &mut Client) -> i64 {
    let script = format!(
        "for i = 1, {LOCKS} do redis.call(ARGV[1], 'k' .. i, 'ann', 600000, unpack(ARGV, 2)) end"
    );
    client.call(&["EVAL", &script, "0", "LOCK.ACQUIRE"]);
    let before = used(client);
    client.call(&["EVAL", &script, "0", "LOCK.EXTEND", "NOTIFY", "many"]);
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
    let each = listen(&mut server.client()) / LOCKS;
    assert!(each < 200, "{each} bytes for each channel");
}

#[test]
fn owners_hear_of_a_flush_after_the_command_and_without_the_servers_cron() {
    let server = Server::with(&["hz 1"]);
    listen(&mut server.client());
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
    listen(&mut server.client());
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
    let channels = listen(&mut client);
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
