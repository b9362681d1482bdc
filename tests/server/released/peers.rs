//! Each version reads the peers files of a released version.

use super::PEERS;
use crate::support::resp::Wire;
use crate::support::{Proxy, Release, Server};
use std::fs;
use std::path::PathBuf;

for_each_release! {
    since FORMAT_4:
    the_file_of_a_watched_master_makes_it_wait_for_its_witnesses,
    the_file_of_a_replica_remembers_its_goodbye,
}

pub fn peers_file(server: &Server) -> PathBuf {
    server.directory().join(format!("redislock-{}.peers", server.port()))
}

fn open_peers_file(release: Release, folder: &str, settings: &[&str]) -> Server {
    let mut server = Server::with(settings);
    server.kill();
    fs::write(peers_file(&server), release.read(&format!("{folder}/{PEERS}"))).expect("a copy");
    server.start_again();
    // A file that the server cannot read has the same effects as a whole one.
    assert!(!server.log().contains("is damaged"));
    server
}

fn the_file_of_a_watched_master_makes_it_wait_for_its_witnesses(release: Release) {
    let server = open_peers_file(release, "watched/master", &[]);
    let mut client = server.client();
    assert_eq!(client.info("redislock_watched_by"), "sentinels");
    assert_eq!(client.info("redislock_quarantine_cause"), "witnesses");
}

fn the_file_of_a_replica_remembers_its_goodbye(release: Release) {
    let dead_end = Proxy::with_delay(|_, _| {});
    let role = format!("replicaof 127.0.0.1 {}", dead_end.port());
    let server = open_peers_file(release, "watched/replica", &[&role]);
    let mut sentinel = Wire::connect(server.port());
    sentinel.send(b"SUBSCRIBE __sentinel__:hello\r\n").expect("the server listens");
    sentinel.reply().expect("a confirmation");
    let mut client = server.client();
    client.say("REPLICAOF NO ONE");
    assert_eq!(client.info("redislock_quarantine_cause"), "old-master");
}
