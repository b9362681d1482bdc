//! Holds that a restart has taken from their owners.

use super::{AOF, HOUR_MS, OPT_OUT, SNAPSHOTS};
use super::{assert_forgotten, await_log, opt_out_and_back, shown_owner};
use crate::durability::aof_file;
use crate::support::info::list;
use crate::support::{Server, Waiter, now};
use std::fs;
use std::time::Duration;

/// Returns a server that has forgotten Alice's hold on `k`, and the token of that hold.
fn crashed() -> (Server, i64) {
    let mut server = Server::start();
    let token = server.client().acquired("k", "alice", HOUR_MS);
    server.crash();
    (server, token)
}

#[test]
fn a_lost_hold_closes_only_its_own_key() {
    let cut_aof = |server: &mut Server| {
        server.kill();
        fs::write(aof_file::path(server), "").expect("an AOF");
    };
    type Loss = fn(&mut Server);
    let losses: [(&[&str], Loss); 4] =
        [(&[], Server::kill), (&[], Server::stop), (&[SNAPSHOTS], Server::kill), (&[AOF], cut_aof)];
    for (settings, lose) in losses {
        let mut server = Server::with(settings);
        let token = server.client().acquired("k", "alice", HOUR_MS);
        server.client().acquired("released", "alice", HOUR_MS);
        server.client().release("released", "alice");
        for restart in 0..2 {
            lose(&mut server);
            server.start_again();
            let mut client = server.client();
            assert_forgotten(&mut client, "k", token);
            assert_eq!(client.number("LOCK.EXTEND k alice 1000"), 0);
            assert!(client.acquired("released", "bob", HOUR_MS) > token, "restart {restart}");
            client.release("released", "bob");
        }
    }
}

#[test]
fn the_waiter_gets_the_lock_when_the_owner_releases_it() {
    let (server, token) = crashed();
    let mut client = server.client();
    let mut bob = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 1000 BLOCK 0");
    client.release("k", "carol");
    client.say(&format!("LOCK.RELEASE k alice TOKEN {}", token + 8));
    assert!(bob.is_silent());
    assert_eq!(client.number(&format!("LOCK.RELEASE k alice TOKEN {token}")), 0);
    assert!(bob.token() > token);
}

#[test]
fn the_waiter_gets_the_lock_when_the_extended_lease_and_its_cooldown_end() {
    let mut server = Server::start();
    let mut client = server.client();
    client.number("LOCK.ACQUIRE k alice 60000 COOLDOWN 1000");
    client.number("LOCK.EXTEND k alice 3600000");
    let extended = now();
    client.number("LOCK.EXTEND k alice 2000 EXACT");
    server.crash();
    Waiter::asks(&server, "LOCK.ACQUIRE k bob 1000 BLOCK 0").token();
    assert!(extended.elapsed() >= Duration::from_secs(3));
}

#[test]
fn an_owner_that_has_lost_its_reply_does_not_wait_for_itself() {
    let (server, lost) = crashed();
    let mut client = server.client();
    let bob = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 1000 BLOCK 0");
    assert!(client.acquired("k", "alice", 1_000) > lost);
    assert!(client.left_ms("k") > 3_000_000, "the owner may count on its first lease");
    assert!(bob.is_silent());
}

#[test]
fn each_shared_holder_keeps_the_key_closed_to_writers() {
    let mut server = Server::start();
    for owner in ["ann", "ben"] {
        server.client().number(&format!("LOCK.ACQUIRE k {owner} 3600000 SHARED"));
    }
    server.crash();
    let mut client = server.client();
    client.number("LOCK.ACQUIRE k reader 3600000 SHARED");
    for owner in ["reader", "ann", "ben"] {
        assert_eq!(client.acquire("k", "writer", 1_000), None, "before {owner} has released");
        client.release("k", owner);
    }
    client.acquired("k", "writer", 1_000);
}

#[test]
fn a_released_hold_does_not_come_back_from_a_snapshot() {
    let mut server = Server::with(&[SNAPSHOTS]);
    let mut client = server.client();
    let released = ["k", "free"].map(|key| client.acquired(key, "alice", HOUR_MS));
    let kept = client.acquired("kept", "alice", 60_000);
    client.say("SAVE");
    client.number("LOCK.EXTEND kept alice 3600000");
    client.release("k", "alice");
    client.release("free", "alice");
    let held = client.acquired("k", "bob", HOUR_MS);
    server.crash();
    let mut client = server.client();
    let error = client.error_of(&format!("LOCK.COMMIT k {} 2 INCR n", released[0]));
    assert!(error.starts_with("STALE "), "{error}");
    assert_forgotten(&mut client, "k", held);
    assert!(!client.is_live("free", released[1]));
    client.acquired("free", "carol", 1_000);
    assert!(client.is_live("kept", kept));
    assert!(client.left_ms("kept") > 3_000_000, "the extension is lost");
}

#[test]
fn the_data_of_another_server_keeps_its_keys_closed() {
    let (mut source, mut target) = (Server::with(&[SNAPSHOTS]), Server::start());
    let token = source.client().acquired("k", "alice", HOUR_MS);
    target.client().acquired("later", "bob", 1);
    source.stop();
    target.stop();
    let snapshot = |server: &Server| server.directory().join("dump.rdb");
    fs::copy(snapshot(&source), snapshot(&target)).expect("a snapshot");
    target.start_again();
    assert_forgotten(&mut target.client(), "k", token);

    target.stop();
    fs::remove_file(target.lease_file()).expect("a lease file");
    target.start_again();
    assert!(target.client().is_live("k", token));
}

#[test]
fn an_operator_sees_and_frees_a_forgotten_hold() {
    let (server, _) = crashed();
    let mut client = server.client();
    await_log(&server, "forgotten holds: 1.");
    assert_eq!(list(&client.say("LOCK.INFO k OWNER alice"), "held-by").len(), 1);
    assert_eq!(client.info("redislock_forgotten"), "1");
    assert_eq!(client.acquire("k", "bob", 1_000), None);
    assert_eq!(client.info("redislock_forgotten"), "1", "it has a key now");
    let owner = shown_owner(&mut client, "k");
    client.release("k", &owner);
    assert_eq!(client.info("redislock_forgotten"), "0");
    await_log(&server, "no forgotten holds are left");
}

#[test]
fn a_flush_frees_holds_for_good_and_swapdb_moves_them() {
    let (mut server, forgotten) = crashed();
    let mut client = server.client();
    let held = client.acquired("held", "alice", HOUR_MS);
    client.say("SWAPDB 0 1");
    client.acquired("flushed", "alice", HOUR_MS);
    client.say("FLUSHDB ASYNC");
    server.crash();
    let mut client = server.client();
    assert_eq!(client.info("redislock_forgotten"), "2");
    client.say("SELECT 1");
    assert_forgotten(&mut client, "k", forgotten);
    assert!(!client.is_live("held", held) && !client.exists("held"));
    client.say("FLUSHALL");
    server.crash();
    assert_eq!(server.client().info("redislock_forgotten"), "0");
}

#[test]
fn del_frees_a_lock_for_good() {
    let (mut server, token) = crashed();
    let mut client = server.client();
    assert_forgotten(&mut client, "k", token);
    client.acquired("held", "alice", HOUR_MS);
    assert_eq!(client.number("DEL k held"), 2);
    client.say("PING");
    server.crash();
    assert_eq!(server.client().info("redislock_forgotten"), "0");
}

#[test]
fn setting_the_opt_out_and_taking_it_back_frees_the_forgotten_holds() {
    let mut server = Server::start();
    for key in ["asked", "unasked"] {
        server.client().acquired(key, "alice", HOUR_MS);
    }
    server.crash();
    let mut client = server.client();
    let held = client.acquired("held", "carol", HOUR_MS);
    let mut bob = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE asked bob 1 BLOCK 0");
    client.error_of(&format!("CONFIG SET {OPT_OUT} maxmemory-policy typo"));
    assert_eq!(client.info("redislock_forgotten"), "2", "a failed command changes nothing");
    opt_out_and_back(&mut client);
    bob.token();
    client.acquired("unasked", "bob", 1);
    server.crash();
    assert_forgotten(&mut server.client(), "held", held);
}

#[test]
fn with_the_opt_out_a_server_keeps_no_file_and_never_waits() {
    let (mut server, _) = crashed();
    server.kill();
    server.configure(&[OPT_OUT, "redislock.quarantine yes"]);
    server.start_again();
    let mut client = server.client();
    client.acquired("k", "bob", HOUR_MS);
    assert_eq!(client.info("redislock_lease_file"), "off");
    assert!(!server.lease_file().exists());
}

#[test]
fn a_retired_server_is_not_done_while_a_hold_is_forgotten() {
    let (server, _) = crashed();
    let mut client = server.client();
    client.say("CONFIG SET redislock.retire yes");
    assert_eq!(client.info("redislock_retirement"), "locks");
    client.release("k", "alice");
    assert_ne!(client.info("redislock_retirement"), "locks");
}

#[test]
fn a_raised_token_outlasts_a_crash() {
    let (mut server, token) = crashed();
    let mut client = server.client();
    client.acquired("k", "alice", HOUR_MS);
    // A token rises by 4,096 each millisecond.
    let raised =
        client.number(&format!("LOCK.EXTEND k alice 1000 RAISE {}", token + 4_096 * 600_000));
    client.release("k", "alice");
    server.crash();
    assert!(server.client().acquired("k", "bob", 1_000) > raised);
}
