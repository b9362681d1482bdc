//! A replica applies the replication stream of a master that runs a released version.

use super::kinds::describe;
use super::stored::assert_whole;
use crate::support::{Client, Release, Server, eventually};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

for_each_release! {
    a_replica_of_a_released_master_has_all_locks,
    a_replica_of_a_released_master_knows_which_holds_end_with_their_connection,
}

/// Serves one replica as a master does: a full synchronization, then the recorded commands. Returns
/// the open connection.
fn serve(release: Release, listener: &TcpListener) -> TcpStream {
    let (mut replica, _) = listener.accept().expect("a replica");
    let lines = BufReader::new(replica.try_clone().expect("a socket")).lines();
    for line in lines {
        match &*line.expect("a command") {
            "PING" => replica.write_all(b"+PONG\r\n").expect("the replica reads"),
            "REPLCONF" => replica.write_all(b"+OK\r\n").expect("the replica reads"),
            "PSYNC" => break,
            _ => {}
        }
    }
    let file = release.read("stream.rdb");
    let commands = release.read("stream");
    let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), file.len());
    replica.write_all(&[head.as_bytes(), &file, &commands].concat()).expect("the replica reads");
    replica
}

/// Starts a replica that has applied the recorded stream, then promotes it.
fn promoted(release: Release, settings: &[&str]) -> (Server, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let server = Server::with(settings);
    let mut client = server.client();
    client.say(&format!("REPLICAOF 127.0.0.1 {port}"));
    let connection = serve(release, &listener);
    let length = release.read("stream").len();
    eventually("the replica has applied the stream", || {
        let offset: usize = client.info("slave_repl_offset").parse().ok()?;
        (offset >= length).then_some(())
    });
    assert_eq!(describe(&mut client), release.read_text("locks.txt"));
    client.say("REPLICAOF NO ONE");
    drop(connection);
    (server, client)
}

fn a_replica_of_a_released_master_has_all_locks(release: Release) {
    let (mut server, _) = promoted(release, &[]);
    assert_whole(release, &mut server);
}

/// With quarantine, a promotion ends the holds that are bound to connections of the old master, but
/// no other holds.
fn a_replica_of_a_released_master_knows_which_holds_end_with_their_connection(release: Release) {
    let (_server, mut client) = promoted(release, &["redislock.quarantine yes"]);
    let live = |text: &str| text.lines().filter(|line| line.starts_with("    live ")).count();
    // Each of two databases has one hold with SESSION.
    let expected = live(&release.read_text("locks.txt")) - 2;
    eventually("the sessions end", || (live(&describe(&mut client)) <= expected).then_some(()));
    assert_eq!(live(&describe(&mut client)), expected);
}
