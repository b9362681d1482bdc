//! Locks on a server that is also a cache.

use crate::support::{Client, Server, catch_up, replica_of};

const LFU: &str = "maxmemory-policy allkeys-lfu";
const LOCKS: usize = 100;

fn cache(policy: &str) -> Server {
    Server::with(&["maxmemory 16mb", "io-threads 1", policy])
}

/// Acquires locks, and writes three times what the cache holds. Returns how many locks are gone.
fn lost_in_a_flood(client: &mut Client) -> usize {
    let keys = Vec::from_iter((0..LOCKS).map(|number| format!("lock:{number}")));
    for key in &keys {
        client.acquired(key, "alice", 600_000);
    }
    // The read makes a page more popular than a new key.
    let write = "for n = ARGV[1], ARGV[1] + 49 do
        redis.call('SETRANGE', 'page:' .. n, 3999, 'x')
        redis.call('STRLEN', 'page:' .. n)
        redis.call('EXPIRE', 'page:' .. n, 3600)
    end";
    for first in (0..12_000).step_by(50) {
        client.call(&["EVAL", write, "0", &first.to_string()]);
    }
    assert_ne!(client.info("evicted_keys"), "0");
    keys.iter().filter(|key| client.fence(key).is_none()).count()
}

fn warnings(server: &Server) -> usize {
    let is_warning = |line: &&str| line.contains(" # ") && line.contains("probably evicted");
    server.log().lines().filter(is_warning).count()
}

fn frequency(client: &mut Client) -> i64 {
    client.number("OBJECT FREQ k")
}

#[test]
fn many_evicted_locks_get_one_warning() {
    let server = cache("maxmemory-policy allkeys-random");
    assert!(lost_in_a_flood(&mut server.client()) > 1);
    assert_eq!(warnings(&server), 1);
}

#[test]
fn evicted_data_and_locks_that_end_otherwise_get_no_warning() {
    let server = cache("maxmemory-policy volatile-lru");
    let mut client = server.client();
    assert_eq!(lost_in_a_flood(&mut client), 0);
    client.say("CONFIG SET maxmemory 1gb");
    assert_eq!(client.number("DEL lock:0"), 1);
    client.say("CONFIG SET maxmemory 1 maxmemory-policy noeviction");
    assert_eq!(client.number("DEL lock:1"), 1);
    client.say("CONFIG SET maxmemory-policy volatile-lru");
    assert_eq!(client.release("lock:2", "alice"), 1);
    client.say("FLUSHALL SYNC");
    assert_eq!(warnings(&server), 0);
}

#[test]
fn lfu_evicts_other_data_before_locks() {
    let lost = lost_in_a_flood(&mut cache(LFU).client());
    // The server chooses among random keys, which can all be locks.
    assert!(lost <= 2, "{lost} of {LOCKS} locks were evicted");
}

#[test]
fn a_lock_has_the_highest_frequency_on_a_replica_and_after_a_restart() {
    let settings = [LFU, "lfu-decay-time 0", "appendonly yes"];
    let mut server = Server::with(&settings);
    let replica = replica_of(&server, &settings);
    server.client().acquired("k", "alice", 600_000);
    catch_up(&mut server.client(), &mut replica.client());
    assert_eq!(frequency(&mut replica.client()), 255);
    server.stop();
    server.start_again();
    assert_eq!(frequency(&mut server.client()), 255);
}

#[test]
fn an_extension_sets_the_frequency_after_a_change_of_the_policy() {
    let server = Server::with(&["maxmemory-policy volatile-lfu", "lfu-decay-time 0"]);
    let mut client = server.client();
    client.acquired("k", "alice", 300_000);
    assert!(frequency(&mut client) < 10);
    client.say(&format!("CONFIG SET {LFU}"));
    client.say("LOCK.EXTEND k alice 600000");
    assert_eq!(frequency(&mut client), 255);
}
