//! Rule 2: a server remembers the holds that it drops, and a master turns them into holds.

use super::{Trio, assert_kept, confirmed, granted, number, shut_down, switch, with_missed_grant};

#[test]
fn a_replica_remembers_the_locks_that_it_drops_for_a_snapshot() {
    for load in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let (mut trio, token) = with_missed_grant(&[load]);
        let mut master = trio.fail_over();
        trio.wait_for_all_clear(1);
        assert!(trio.client(1).exists("k"), "the hold has reached the replica");
        assert_kept(&mut master, "k", token);
    }
}

#[test]
fn a_replica_remembers_its_locks_across_a_clean_restart_without_persistence() {
    let (mut trio, token) = with_missed_grant(&[]);
    trio.servers[0].kill();
    shut_down(&mut trio.servers[1]);
    let master = format!("replicaof 127.0.0.1 {}", trio.servers[0].port());
    trio.servers[1].start_once_with(&[&master]);
    assert_kept(&mut trio.fail_over(), "k", token);
}

#[test]
fn a_master_takes_over_its_own_notes() {
    let (mut trio, token) = with_missed_grant(&[]);
    trio.servers[1].kill();
    shut_down(&mut trio.servers[0]);
    trio.servers[0].start_again();
    trio.follow(2, 0);
    let mut master = trio.client(0);
    granted(&mut master, "probe", "prober");
    assert_kept(&mut master, "k", token);
}

#[test]
fn a_holder_keeps_its_lock_across_a_clean_restart_of_the_master() {
    let mut trio = Trio::with(&["appendonly yes"]);
    // Both settings use the same file.
    trio.servers[0].configure(&["redislock.quarantine yes"]);
    trio.client(0).say("CONFIG SET redislock.quarantine yes");
    let token = granted(&mut trio.client(0), "k", "alice");
    shut_down(&mut trio.servers[0]);
    trio.servers[0].start_again();
    let mut master = trio.client(0);
    granted(&mut master, "probe", "prober");
    assert_eq!(granted(&mut master, "k", "alice"), token);
}

#[test]
fn the_longest_key_fits_a_note_and_a_longer_one_is_refused() {
    let mut trio = Trio::start();
    trio.cut(2);
    let mut master = trio.client(0);
    let key = "k".repeat(65_536);
    assert_eq!(
        master.error_of(&format!("LOCK.ACQUIRE {key}k alice 600000")),
        "ERR key must have at most 65536 bytes (redislock.confirm-grants)"
    );
    let error = master.error_of(&format!("LOCK.MACQUIRE 2 short {key}k alice 600000"));
    assert!(error.starts_with("ERR key must have at most") && !master.exists("short"), "{error}");
    let token = confirmed(&mut master, &format!("LOCK.ACQUIRE {key} alice 600000"));
    assert_kept(&mut trio.fail_over(), &key, token);
}

#[test]
fn an_older_key_that_fits_no_note_leaves_a_gap() {
    let mut trio = Trio::start();
    let mut master = trio.client(0);
    switch(&mut master, "no");
    master.acquired(&"k".repeat(200_000), "alice", 300_000);
    trio.catch_up();
    shut_down(&mut trio.servers[1]);
    trio.servers[1].start_again();
    let gap_ms = number(&mut trio.client(1), "redislock_gap_left_ms");
    assert!((100_000..=302_000).contains(&gap_ms), "{gap_ms}");
}
