//! Replicas receive each change of their master's locks, and never change them on their own.

use super::{assert_same, is_held_by};
use crate::support::eventually::within;
use crate::support::{Client, Server, Transcript, catch_up, check, eventually, replica_of};
use std::time::Duration;

fn link_is_up(replica: &mut Client) {
    eventually("the link is up", || (replica.info("master_link_status") == "up").then_some(()));
}

#[test]
fn a_replica_has_the_locks_of_its_master_after_every_step() {
    let mut master = Server::start();
    let mut on_master = master.client();
    on_master.say("LOCK.ACQUIRE early a 600000 SHARED");
    on_master.say("LOCK.ACQUIRE early b 600000 SHARED COOLDOWN 5");
    let mut replica = replica_of(&master, &[]);
    let mut on_replica = replica.client();
    assert_same(&mut on_master, &mut on_replica);
    for step in [
        "LOCK.ACQUIRE early c 600000 SHARED",
        "LOCK.RELEASE early a",
        "LOCK.ACQUIRE k a 600000 LIMIT 3",
        "LOCK.ACQUIRE k b 600000 LIMIT 3 COOLDOWN 600000",
        "LOCK.RELEASE k b",
        "PEXPIRE k 700000",
        "LOCK.EXTEND k a 700000",
        "RENAME k renamed",
        "LOCK.ACQUIRE renamed d 600000",
        "MOVE renamed 1",
        "SWAPDB 0 1",
        "LOCK.ACQUIRE renamed e 600000",
        "DEL renamed",
        "SWAPDB 0 1",
    ] {
        on_master.say(step);
        assert_same(&mut on_master, &mut on_replica);
    }
    on_master.say("LOCK.ACQUIRE short a 20 SHARED");
    on_master.say("LOCK.ACQUIRE short b 20 SHARED COOLDOWN 600000");
    eventually("the leases expire", || on_master.fence("short").is_none().then_some(()));
    assert_same(&mut on_master, &mut on_replica);
    on_master.say("FLUSHALL");
    assert_same(&mut on_master, &mut on_replica);
    assert_eq!(on_replica.info("redislock_locks"), "0");
    master.assert_healthy();
    replica.assert_healthy();
}

#[test]
fn a_replica_ends_no_lease_by_itself() {
    let master = Server::start();
    let mut on_master = master.client();
    let replica = replica_of(&master, &[]);
    let mut on_replica = replica.client();
    // A master does not end leases while writes are paused.
    on_master.acquire_and_pause("k", "alice", 100);
    catch_up(&mut on_master, &mut on_replica);
    eventually("the lease expires", || on_master.fence("k").is_none().then_some(()));
    let deleted = within(Duration::from_millis(300), || (!on_replica.exists("k")).then_some(()));
    assert_eq!(deleted, None, "the replica ended the lease");
    on_master.say("CLIENT UNPAUSE");
    eventually("the master ends the lease", || (!on_replica.exists("k")).then_some(()));
}

#[test]
fn a_replica_passes_locks_on_to_its_own_replica_and_its_own_aof() {
    let master = Server::start();
    let mut on_master = master.client();
    let mut middle = replica_of(&master, &["appendonly yes", "appendfsync always"]);
    let last = replica_of(&middle, &[]);
    on_master.acquired("k", "alice", 60_000);
    let mut on_last = last.client();
    eventually("the last replica has the lock", || {
        is_held_by(&mut on_last, "k", "alice").then_some(())
    });
    middle.crash();
    assert!(is_held_by(&mut middle.client(), "k", "alice"));
}

#[test]
fn a_replica_runs_no_command_that_needs_the_master() {
    let master = Server::start();
    let mut on_master = master.client();
    on_master.acquired("k", "alice", 60_000);
    let replica = replica_of(&master, &["replica-read-only no"]);
    let mut on_replica = replica.client();
    for command in [
        "LOCK.ACQUIRE free bob 1000",
        "LOCK.ACQUIRE k bob 1000 BLOCK 0",
        "LOCK.RELEASE k alice",
        "LOCK.EXTEND k alice 1000",
        "LOCK.FENCE k",
        "LOCK.GUARD k 1 SET x 1",
    ] {
        let error = on_replica.error_of(command);
        assert!(error.starts_with("READONLY "), "{command}: {error}");
    }
    assert_same(&mut on_master, &mut on_replica);
}

#[test]
fn a_replica_that_joins_while_locks_change_misses_nothing() {
    for settings in [
        ["repl-diskless-sync yes", "repl-diskless-sync-delay 0"],
        ["repl-diskless-sync no", "rdb-key-save-delay 10000"],
    ] {
        let master = Server::with(&settings);
        let mut on_master = master.client();
        for number in 0..20 {
            on_master.acquired(&format!("before{number}"), "alice", 600_000);
        }
        let replica = Server::start();
        let mut on_replica = replica.client();
        on_replica.say(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
        let mut number = 0;
        eventually("the link is up", || {
            let key = format!("during{number}");
            on_master.acquired(&key, "bob", 600_000);
            on_master.say(&format!("LOCK.EXTEND {key} bob 700000"));
            if number % 3 == 0 {
                on_master.release(&key, "bob");
                on_master.release(&format!("before{}", number / 3), "alice");
            }
            number += 1;
            (on_replica.info("master_link_status") == "up").then_some(())
        });
        assert_same(&mut on_master, &mut on_replica);
    }
}

/// With `repl-diskless-load swapdb`, a replica that reconnects to its master serves its old data
/// until it has loaded the new data.
#[test]
fn a_replica_serves_old_locks_while_it_loads_new_ones() {
    let master = Server::with(&[
        "repl-diskless-sync yes",
        "repl-diskless-sync-delay 0",
        "repl-backlog-size 16kb",
    ]);
    let mut on_master = master.client();
    on_master.acquired("old", "alice", 600_000);
    let slow = ["key-load-delay 10000", "loading-process-events-interval-bytes 1024"];
    let mut replica = replica_of(&master, &[&["repl-diskless-load swapdb"], &slow[..]].concat());
    let mut on_replica = replica.client();
    if replica.version().exits_if_rdb_channel_is_aborted() {
        on_replica.say("CONFIG SET repl-rdb-channel no");
    }
    for is_aborted in [true, false] {
        // The replica misses more data than the backlog holds, so it needs a full synchronization.
        replica.signal("STOP");
        on_master.say("CLIENT KILL TYPE replica");
        on_master.release("old", "alice");
        for number in 0..50 {
            on_master.acquired(&format!("new{number}"), "bob", 600_000);
        }
        on_master.call(&["SET", "filler", &"x".repeat(100_000)]);
        replica.signal("CONT");
        eventually("the replica loads", || (on_replica.info("async_loading") == "1").then_some(()));
        if is_aborted {
            assert!(is_held_by(&mut on_replica, "old", "alice"), "it serves its old data");
            on_master.say("CLIENT KILL TYPE replica");
        }
        link_is_up(&mut on_replica);
        assert_same(&mut on_master, &mut on_replica);
        assert!(!is_held_by(&mut on_replica, "old", "alice"));
        on_master.acquired("old", "alice", 600_000);
        assert_same(&mut on_master, &mut on_replica);
    }
    replica.assert_healthy();
}

/// A restarted master recognizes its replicas, so they continue without a full synchronization.
#[test]
fn a_replica_that_continues_after_a_restart_of_its_master_misses_nothing() {
    let mut master = Server::with(&["save 3600 1000000"]);
    let replica = replica_of(&master, &[]);
    let mut on_master = master.client();
    let mut on_replica = replica.client();
    on_master.acquired("before", "alice", 600_000);
    catch_up(&mut on_master, &mut on_replica);
    let _ = on_master.try_call(&["SHUTDOWN", "SAVE"]);
    eventually("the link is down", || {
        (on_replica.info("master_link_status") == "down").then_some(())
    });
    master.crash();
    let mut on_master = master.client();
    for number in 0..100 {
        on_master.acquired(&format!("k{number}"), "bob", 600_000);
    }
    link_is_up(&mut on_replica);
    assert_same(&mut on_master, &mut on_replica);
}

/// The lease can end earlier on a replica than on the master. The replica must receive the hold
/// even if a renewal leaves the lease on the master unchanged. Otherwise, the lease could end too
/// early after a failover.
#[test]
fn each_renewal_is_propagated() {
    for renewal in
        ["LOCK.ACQUIRE k alice 1", "LOCK.EXTEND k alice 1", "LOCK.EXTEND k alice 1 RAISE 1"]
    {
        check(&format!(
            "
            LOCK.ACQUIRE k alice 60000      -> t1
            replica: SYNC
            {renewal}
            replica:                        -> [LOCK._GRANT k alice ...
            "
        ));
    }
}

/// The slow log must show the client's original request, although the module changes the arguments
/// for propagation.
#[test]
fn the_slow_log_shows_the_request_of_the_client() {
    let mut at = Transcript::with(&["slowlog-log-slower-than 0"]);
    for call in ["LOCK.ACQUIRE k alice 30000 BLOCK 0", "LOCK.RELEASE k alice CANCEL 5"] {
        at.call("", call);
        let log = at.call("", "SLOWLOG GET 1");
        assert!(log.contains(&call.replace(' ', ", ")), "{call}: {log}");
    }
}
