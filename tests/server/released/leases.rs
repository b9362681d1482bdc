//! Each version reads the lease files of a released version.

use super::LEASES;
use super::stored::open;
use crate::support::{Release, Server};
use std::fs;

for_each_release! {
    since FORMAT_4:
    the_file_of_a_clean_exit_alone_keeps_the_keys_closed,
    the_file_of_a_running_server_makes_all_keys_wait,
}

fn open_lease_file(release: Release, folder: &str) -> Server {
    let bytes = release.read(&format!("{folder}/{LEASES}"));
    open(&[], |directory| fs::write(directory.join(LEASES), bytes).expect("a copy"))
}

fn the_file_of_a_clean_exit_alone_keeps_the_keys_closed(release: Release) {
    let server = open_lease_file(release, "rdb");
    let mut client = server.client();
    let locks = release.read_text("locks.txt");
    let holds = locks.matches("    live ").count() + locks.matches("    cooling ").count();
    assert_eq!(client.info("redislock_forgotten"), holds.to_string());
    client.say("SELECT 1");
    client.number("LOCK.ACQUIRE shared reader 1000 SHARED");
    assert_eq!(client.acquire("exclusive", "bob", 1_000), None);
    assert!(client.left_ms("exclusive") > 80_000_000, "the lease lasts for a day");
    client.release("exclusive", "alice");
    client.acquired("exclusive", "bob", 1_000);
}

fn the_file_of_a_running_server_makes_all_keys_wait(release: Release) {
    let server = open_lease_file(release, "running");
    let mut client = server.client();
    let left_ms: u64 = client.info("redislock_quarantine_left_ms").parse().expect("a number");
    assert!((30_000..=65_536).contains(&left_ms), "{left_ms} ms");
    assert_ne!(client.info("redislock_forgotten"), "0");
}
