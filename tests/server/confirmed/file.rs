//! Rule 2: the file `redislock.complete` says how long the gap after a crash is.

use super::reasons::{CRASH, assert_names};
use super::{OFF, SETTINGS, Trio, confirmed, number, reaches, shut_down, switch};
use crate::support::{Server, eventually, now};
use redis_lock_core::Memory;
use std::fs;
use std::path::PathBuf;

/// The longest lease with [`SETTINGS`].
const LONGEST_MS: u64 = 602_000;

fn path(server: &Server) -> PathBuf {
    server.directory().join("redislock.complete")
}

/// Returns the gap that the server would have after a crash.
fn written_gap_ms(server: &Server) -> u64 {
    let memory = Memory::decode(&fs::read(path(server)).expect("the server keeps a file"));
    memory.and_then(|it| it.status).expect("the file is valid").gap_ms
}

/// Makes each write of the file fail, as a full disk does. Returns the folder that blocks the
/// writes.
fn obstruct(server: &Server) -> PathBuf {
    let obstacle = path(server).with_extension("complete.new");
    fs::create_dir(&obstacle).expect("our own folder");
    obstacle
}

/// Checks that a server that has just started trusts nothing in its file.
fn assert_knows_nothing(server: &Server) {
    assert_eq!(server.client().info("redislock_group"), "new");
    // INFO shows the longest gap for every new server, so only the file shows whether a new server
    // really has a gap.
    assert!(written_gap_ms(server) > LONGEST_MS / 2);
}

#[test]
fn a_crash_of_all_three_stops_locks_for_a_minute_or_twice_the_lease() {
    for (ttl_ms, stop_ms, is_disk_lost) in
        [(20_000, 60_000, false), (120_000, 240_000, false), (20_000, 60_000, true)]
    {
        let mut trio = Trio::start();
        confirmed(&mut trio.client(0), &format!("LOCK.ACQUIRE k alice {ttl_ms}"));
        trio.catch_up();
        trio.servers.iter_mut().for_each(Server::kill);
        if is_disk_lost {
            fs::remove_file(path(&trio.servers[0])).expect("our own file");
        }
        let started = now();
        trio.servers.iter_mut().for_each(Server::start_again);
        (1..3).for_each(|replica| trio.follow(replica, 0));
        let mut master = trio.client(0);
        let left_ms = eventually("the answers shorten the doubt", || {
            let left_ms = number(&mut master, "redislock_quarantine_left_ms");
            (left_ms <= stop_ms).then_some(left_ms)
        });
        let passed_ms = started.elapsed().as_millis() as u64;
        // A replica's gap is twice the remaining lease. Less of the lease remains if the replica
        // stores the hold late.
        assert!(left_ms + passed_ms >= stop_ms * 9 / 10, "{left_ms} ms after {passed_ms} ms");
        assert_names(&trio.servers[0], CRASH);
    }
}

#[test]
fn the_file_is_written_for_a_longer_lease_but_not_in_steady_operation() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let modified =
        |server| fs::metadata(path(server)).and_then(|it| it.modified()).expect("a file");
    let before = Vec::from_iter(trio.servers.iter().map(modified));
    // A server reviews its file once a second.
    let end = number(&mut master, "uptime_in_seconds") + 3;
    eventually("two seconds of work", || {
        confirmed(&mut master, "LOCK.ACQUIRE k alice 30000");
        confirmed(&mut master, "LOCK.EXTEND k alice 50000");
        confirmed(&mut master, "LOCK.RELEASE k alice");
        (number(&mut master, "uptime_in_seconds") >= end).then_some(())
    });
    trio.catch_up();
    assert_eq!(Vec::from_iter(trio.servers.iter().map(modified)), before);

    trio.cut(2);
    confirmed(&mut master, "LOCK.ACQUIRE k alice 200000");
    // The client has received its reply, so the gaps in the files of two servers must already cover
    // the lease.
    for server in &trio.servers[..2] {
        assert!((200_000..=404_000).contains(&written_gap_ms(server)));
    }
    assert_eq!(written_gap_ms(&trio.servers[2]), 60_000);
}

#[test]
fn a_damaged_file_makes_a_server_new_with_the_longest_gap() {
    let mut trio = Trio::start();
    confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 60000");
    (1..3).for_each(|replica| trio.cut(replica));
    let server = &mut trio.servers[0];
    shut_down(server);
    let mut bytes = fs::read(path(server)).expect("the server has written it");
    let at = bytes.windows(5).position(|it| it == b"alice").expect("it has the note");
    bytes[at] ^= 1;
    fs::write(path(server), bytes).expect("our own file");
    server.start_again();
    assert_knows_nothing(server);
}

#[test]
fn a_file_that_a_start_cannot_replace_is_not_trusted_after_a_later_crash() {
    let mut trio = Trio::start();
    (1..3).for_each(|replica| trio.cut(replica));
    let server = &mut trio.servers[0];
    shut_down(server);
    let obstacle = obstruct(server);
    server.start_again();
    server.kill();
    fs::remove_dir(obstacle).expect("our own folder");
    server.start_again();
    assert_knows_nothing(server);
}

#[test]
fn a_server_that_cannot_write_the_file_says_so_and_leaves_no_gap_that_is_too_short() {
    let mut trio = Trio::start();
    let obstacles = [0, 1].map(|number| obstruct(&trio.servers[number]));
    let mut master = trio.client(0);
    confirmed(&mut master, "LOCK.ACQUIRE k alice 200000");
    trio.catch_up();
    reaches(&mut master, "redislock_one_holder", "redislock.complete cannot be written");
    assert_eq!(trio.servers[0].log().matches("cannot write redislock.complete").count(), 1);

    trio.servers[1].kill();
    for obstacle in obstacles {
        fs::remove_dir(obstacle).expect("our own folder");
    }
    trio.servers[1].start_again();
    assert_knows_nothing(&trio.servers[1]);
    reaches(&mut master, "redislock_one_holder", "only one replica");
    assert!(written_gap_ms(&trio.servers[0]) >= 200_000);
}

#[test]
fn without_the_setting_a_server_keeps_no_file() {
    let mut server = Server::with(&SETTINGS);
    assert_eq!(written_gap_ms(&server), 0, "a server that has had no lock can forget none");
    for (value, exists) in [("no", false), ("yes", true)] {
        switch(&mut server.client(), value);
        assert_eq!(path(&server).exists(), exists, "{value}");
    }
    server.kill();
    server.start_once_with(&[OFF]);
    assert!(!path(&server).exists());
    shut_down(&mut server);
    assert!(!path(&server).exists());
}

#[test]
fn the_file_stays_in_the_directory_of_the_start() {
    let trio = Trio::with(&["enable-protected-configs yes"]);
    let other = trio.servers[0].directory().join("other");
    fs::create_dir(&other).expect("our own folder");
    let mut master = trio.client(0);
    master.say(&format!("CONFIG SET dir {}", other.display()));
    confirmed(&mut master, "LOCK.ACQUIRE k alice 200000");
    assert!(written_gap_ms(&trio.servers[0]) >= 200_000);
    switch(&mut master, "no");
    assert!(!path(&trio.servers[0]).exists());
    assert!(!other.join("redislock.complete").exists());
}
