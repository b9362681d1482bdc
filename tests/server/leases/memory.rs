//! The memory usage of locks.

use super::expiry::acquire_many;
use crate::support::{Client, Server, eventually};

const LOCKS: usize = 20_000;

pub fn used(client: &mut Client) -> i64 {
    client.info("used_memory").parse().expect("bytes")
}

/// Returns the server's peak memory usage in bytes. The peak in INFO does not include memory that a
/// command frees before it ends.
fn peak(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.expect("a process");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    1_024 * line.trim_end_matches(" kB").trim().parse::<u64>().expect("a number")
}

#[test]
fn the_server_counts_the_memory_of_locks() {
    let server = Server::start();
    let mut client = server.client();
    let before = used(&mut client);
    acquire_many(&mut client, LOCKS);
    let each = (used(&mut client) - before) / LOCKS as i64;
    let reported = client.number("MEMORY USAGE held:77");
    assert!((100..400).contains(&each), "{each} bytes for each lock");
    assert!((each / 2..each * 2).contains(&reported), "{reported} reported, {each} used");
}

#[test]
fn locks_that_have_ended_leave_no_memory_behind() {
    let server = Server::start();
    let mut client = server.client();
    client.acquired("first", "x", 1_000);
    client.release("first", "x");
    let release =
        format!("for i = 1, {LOCKS} do redis.call('LOCK.RELEASE', 'held:' .. i, 'somebody') end");
    for end in [&["EVAL", &release, "0"][..], &["FLUSHALL", "SYNC"], &["FLUSHDB", "ASYNC"]] {
        let before = used(&mut client);
        acquire_many(&mut client, LOCKS);
        let full = used(&mut client);
        client.call(end);
        assert_eq!(client.number("DBSIZE"), 0);
        // After all locks have ended, the server may keep up to a quarter of their memory.
        eventually("the memory is free again", || {
            (used(&mut client) - before < (full - before) / 4).then_some(())
        });
    }
}

#[test]
fn repeated_use_of_a_lock_needs_no_more_memory() {
    let server = Server::start();
    let mut client = server.client();
    let mut turns = || {
        let script = "for i = 1, 50000 do
            redis.call('LOCK.ACQUIRE', KEYS[1], 'somebody', '3600000')
            redis.call('LOCK.RELEASE', KEYS[1], 'somebody') end";
        client.call(&["EVAL", script, "1", "k"]);
        used(&mut client)
    };
    let before = turns();
    let grown = (0..4).map(|_| turns()).last().expect("a number") - before;
    assert!(grown < 100_000, "{grown} bytes more");
}

#[test]
fn reloading_does_not_double_the_memory() {
    let mut server = Server::start();
    let mut client = server.client();
    let empty = used(&mut client);
    acquire_many(&mut client, LOCKS);
    let full = used(&mut client);
    for _ in 0..4 {
        client.say("DEBUG RELOAD");
        eventually("each lock is there once", || {
            (client.info("redislock_locks") == LOCKS.to_string()).then_some(())
        });
    }
    let grown = used(&mut client) - full;
    assert!(grown < full - empty, "{grown} bytes more");
    server.assert_healthy();
}

/// When the server loads an RDB file with an expired key, it creates the lock and frees it
/// immediately.
#[test]
fn locks_whose_keys_expired_before_they_were_loaded_take_no_memory() {
    // Otherwise, the server would keep these locks as forgotten holds.
    let mut server = Server::with(&["redislock.allow-second-holder yes"]);
    let mut client = server.client();
    let empty = used(&mut client);
    acquire_many(&mut client, LOCKS);
    let full = used(&mut client);
    client.say("DEBUG SET-ACTIVE-EXPIRE 0");
    let script = "for i = 1, tonumber(ARGV[1]) do redis.call('PEXPIRE', 'held:' .. i, 1) end";
    client.call(&["EVAL", script, "0", &LOCKS.to_string()]);
    client.say("SAVE");
    server.crash();
    assert!(!server.log().contains("keys expired: 0."), "the file has no expired keys");
    let mut client = server.client();
    assert_eq!(client.number("DBSIZE"), 0);
    eventually("the memory is free", || {
        (used(&mut client) - empty < (full - empty) / 2).then_some(())
    });
}

/// Deadlock detection examines every holder, but must not copy the key for each holder.
#[test]
fn waiting_for_a_key_with_a_long_name_takes_little_memory() {
    let server = Server::start();
    let mut client = server.client();
    let key = "k".repeat(1 << 20);
    let script = "for i = 1, 300 do
        redis.call('LOCK.ACQUIRE', KEYS[1], 'reader' .. i, 60000, 'SHARED') end";
    client.call(&["EVAL", script, "1", &key]);
    let before = peak(&server);
    let reply = client.call(&["LOCK.ACQUIRE", &key, "writer", "60000", "BLOCK", "1"]);
    assert_eq!(reply, redis::Value::Nil);
    let grown = peak(&server) - before;
    assert!(grown < 50 << 20, "{grown} bytes more");
}
