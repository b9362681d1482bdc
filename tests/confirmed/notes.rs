//! Rules 2 and 4: a server remembers the holds that it drops, and a master turns them into holds.

use super::{Trio, granted, with_missed_grant};
use crate::support::{Client, Server, catch_up, eventually};
use std::fs;

fn shut_down(server: &mut Server) {
    drop(server.client().try_call(&["SHUTDOWN", "NOSAVE", "NOW"]));
    server.wait_for_end();
}

/// Checks that `k` stays locked for `alice`, who can release it but has lost it.
fn assert_cooling(master: &mut Client, token: i64) {
    assert_eq!(master.acquire("k", "bob", 1_000), None);
    assert_eq!(master.number("LOCK.EXTEND k alice 1000"), 0);
    assert_eq!(master.fence("k"), None);
    master.release("k", "alice");
    assert!(granted(master, "k", "bob") > token);
}

/// Returns three servers that all know what `before` does. Server 2 misses what `after` does.
fn with_missed(before: &str, after: impl FnOnce(&mut Client)) -> Trio {
    let trio = Trio::start();
    let mut master = trio.client(0);
    master.say(before);
    catch_up(&mut master, &mut trio.client(2));
    trio.cut(2);
    after(&mut master);
    catch_up(&mut master, &mut trio.client(1));
    trio
}

#[test]
fn a_replica_remembers_the_locks_that_it_drops_for_a_snapshot() {
    for load in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let (mut trio, token) = with_missed_grant(&[load]);
        let mut master = trio.fail_over();
        trio.wait_for_all_clear(1);
        assert!(trio.client(1).exists("k"), "the merged hold has reached the replica");
        assert_cooling(&mut master, token);
    }
}

#[test]
fn a_replica_remembers_its_locks_across_a_clean_restart_without_persistence() {
    let (mut trio, token) = with_missed_grant(&[]);
    trio.servers[0].kill();
    shut_down(&mut trio.servers[1]);
    let master = format!("replicaof 127.0.0.1 {}", trio.servers[0].port());
    trio.servers[1].start_once_with(&[&master]);
    assert_cooling(&mut trio.fail_over(), token);
}

#[test]
fn a_master_merges_its_own_notes() {
    let (mut trio, token) = with_missed_grant(&[]);
    trio.servers[1].kill();
    shut_down(&mut trio.servers[0]);
    trio.servers[0].start_again();
    trio.follow(2, 0);
    let mut master = trio.client(0);
    granted(&mut master, "probe", "prober");
    assert_cooling(&mut master, token);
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
fn a_damaged_file_counts_as_a_crash() {
    let mut trio = Trio::start();
    trio.client(0).acquired("k", "alice", 60_000);
    shut_down(&mut trio.servers[0]);
    (1..3).for_each(|replica| trio.cut(replica));
    let path = trio.servers[0].directory().join("redislock.complete");
    let mut bytes = fs::read(&path).expect("the server has written it");
    let at = bytes.windows(5).position(|it| it == b"alice").expect("it has the note");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("our own file");
    trio.servers[0].start_again();
    assert_ne!(trio.client(0).info("redislock_gap_left_ms"), "0");
    assert_eq!(fs::read(&path).expect("it is there"), b"running\n");
}

/// A full disk has the same effect as the folder here.
#[test]
fn a_file_that_a_start_cannot_replace_is_not_trusted_after_a_later_crash() {
    let mut trio = Trio::start();
    shut_down(&mut trio.servers[0]);
    (1..3).for_each(|replica| trio.cut(replica));
    let obstacle = trio.servers[0].directory().join("redislock.complete.new");
    fs::create_dir(&obstacle).expect("our own folder");
    trio.servers[0].start_again();
    trio.servers[0].kill();
    fs::remove_dir(&obstacle).expect("our own folder");
    trio.servers[0].start_again();
    assert_ne!(trio.client(0).info("redislock_gap_left_ms"), "0");
}

#[test]
fn a_crash_counts_even_if_the_setting_comes_only_after_the_start() {
    let (mut trio, _) = with_missed_grant(&[]);
    trio.servers[1].kill();
    trio.servers[0].kill();
    let lines = ["redislock.confirm-grants no", "appendonly no", "dbfilename none.rdb"];
    trio.servers[0].start_once_with(&lines);
    let mut master = trio.client(0);
    master.say("CONFIG SET redislock.confirm-grants yes");
    trio.follow(2, 0);
    assert_ne!(master.info("redislock_gap_left_ms"), "0");
    assert_eq!(master.info("redislock_quarantine_cause"), "doubt");
    assert!(master.try_call(&["LOCK.ACQUIRE", "k", "bob", "1000"]).is_err());
}

#[test]
fn the_later_end_of_a_lease_counts_and_its_owner_goes_on() {
    let mut trio = with_missed("LOCK.ACQUIRE k alice 200000", |master| {
        assert_eq!(master.number("LOCK.EXTEND k alice 600000"), 1);
    });
    let mut master = trio.fail_over();
    assert!(master.left_ms("k") > 400_000);
    assert_eq!(master.number("LOCK.EXTEND k alice 1000"), 1);
}

#[test]
fn neither_owner_holds_a_contested_key_or_can_free_it() {
    let mut trio = with_missed("LOCK.ACQUIRE k bob 200000", |master| {
        master.release("k", "bob");
        master.acquired("k", "alice", 600_000);
    });
    let mut master = trio.fail_over();
    for owner in ["alice", "bob"] {
        assert_eq!(master.acquire("k", owner, 1_000), None);
        assert_eq!(master.release("k", owner), 0);
    }
    assert!(format!("{:?}", master.lock_info("k")).contains("redislock:contested"));
    assert_eq!(master.info("redislock_forced_breaks"), "1");
}

#[test]
fn an_owner_does_not_get_its_old_token_after_another_has_had_the_lock() {
    let mut trio = with_missed("LOCK.ACQUIRE k alice 600000", |master| {
        master.release("k", "alice");
        master.acquired("k", "bob", 600_000);
        master.release("k", "bob");
    });
    assert_eq!(trio.fail_over().acquire("k", "alice", 1_000), None);
}

#[test]
fn new_tokens_are_larger_than_those_of_the_notes() {
    const TEN_MINUTES: i64 = 600_000 * 4_096;
    let (mut trio, token) = with_missed_grant(&[]);
    let mut old = trio.client(0);
    let raised = old.number(&format!("LOCK.EXTEND k alice 1000 RAISE {}", token + TEN_MINUTES));
    assert_cooling(&mut trio.fail_over(), raised);
}

#[test]
fn a_note_leaves_a_key_of_another_type_alone() {
    let mut trio = with_missed("SET k text", |master| {
        master.say("DEL k");
        master.acquired("k", "alice", 600_000);
    });
    assert_eq!(trio.fail_over().text("GET k"), "text");
    trio.servers[2].assert_healthy();
}

#[test]
fn notes_of_many_pages_arrive_in_their_database() {
    const LOCKS: i64 = 20_000;
    let script = "for n = 1, ARGV[1] do redis.call('LOCK.ACQUIRE', 'k' .. n, 'alice', 600000) end";
    let mut trio = with_missed("SELECT 3", |master| {
        // Scripts cannot wait for a replica.
        master.say("CONFIG SET redislock.confirm-grants no");
        master.call(&["EVAL", script, "0", &LOCKS.to_string()]);
    });
    let (mut master, mut replica) = (trio.fail_over(), trio.client(1));
    for client in [&mut master, &mut replica] {
        client.say("SELECT 3");
        eventually("all keys are locked", || (client.number("DBSIZE") == LOCKS).then_some(()));
    }
    assert_eq!(master.info("redislock_extends"), "0");
}
