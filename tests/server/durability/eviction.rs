//! Locks on a server that is also a cache.

use crate::restart::{assert_forgotten, await_log};
use crate::support::{Client, Server, catch_up, replica_of, until};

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

/// Evicts all keys that the policy allows. The server evicts before it runs a command.
fn evict_all(client: &mut Client) {
    client.say("CONFIG SET maxmemory 1");
    until("the keys are evicted", || client.number("DBSIZE") == 0);
    client.say("CONFIG SET maxmemory 1gb");
}

fn frequency(client: &mut Client) -> i64 {
    client.number("OBJECT FREQ k")
}

#[test]
fn a_flood_frees_no_lock_and_gets_one_warning() {
    let server = cache("maxmemory-policy allkeys-random");
    let mut client = server.client();
    let lost = lost_in_a_flood(&mut client);
    assert!(lost > 1);
    client.say("CONFIG SET maxmemory 0");
    for number in 0..LOCKS {
        assert_eq!(client.acquire(&format!("lock:{number}"), "bob", 1_000), None);
    }
    await_log(&server, "forgotten holds: ");
    assert_eq!(server.log().matches("forgotten holds: ").count(), 1);
}

#[test]
fn an_evicted_hold_is_forgotten_under_each_policy() {
    for keys in ["allkeys", "volatile"] {
        for order in ["lru", "lfu", "random"] {
            for lazy in ["yes", "no"] {
                let policy = format!("maxmemory-policy {keys}-{order}");
                let mut server = Server::with(&[&format!("lazyfree-lazy-eviction {lazy}")]);
                let mut client = server.client();
                client.say(&format!("CONFIG SET {policy}"));
                client.say("SELECT 2");
                let token = client.acquired("k", "alice", 600_000);
                client.say("EXPIRE k 3600");
                evict_all(&mut client);
                assert_forgotten(&mut client, "k", token);
                server.crash();
                let mut client = server.client();
                client.say("SELECT 2");
                assert_forgotten(&mut client, "k", token);
            }
        }
    }
}

#[test]
fn del_and_a_flush_free_locks_on_a_full_server() {
    let server = cache("maxmemory-policy volatile-lru");
    let mut client = server.client();
    assert_eq!(lost_in_a_flood(&mut client), 0);
    client.say("CONFIG SET maxmemory 1");
    assert_eq!(client.number("DEL lock:0"), 1);
    assert_eq!(client.info("redislock_forgotten"), "0");
    client.say("CONFIG SET maxmemory-policy allkeys-lru");
    evict_all(&mut client);
    assert_eq!(client.info("redislock_forgotten"), (LOCKS - 1).to_string());
    client.say("FLUSHALL");
    client.acquired("lock:1", "bob", 1_000);
}

#[test]
fn with_the_opt_out_an_eviction_frees_the_lock() {
    let server =
        Server::with(&["maxmemory-policy allkeys-lru", "redislock.allow-second-holder yes"]);
    let mut client = server.client();
    client.acquired("k", "alice", 600_000);
    evict_all(&mut client);
    client.acquired("k", "bob", 600_000);
}

#[test]
fn a_promoted_replica_keeps_an_evicted_key_closed_unless_the_master_has_freed_it() {
    let policy = "maxmemory-policy allkeys-lru";
    let master = Server::with(&[policy]);
    let replica = replica_of(&master, &[policy, "maxmemory 1gb"]);
    let mut client = master.client();
    let [token, _] = ["k", "freed"].map(|key| client.acquired(key, "alice", 600_000));
    evict_all(&mut client);
    client.release("freed", "alice");
    client.acquired("freed", "bob", 600_000);
    client.release("freed", "bob");
    let mut on_replica = replica.client();
    catch_up(&mut client, &mut on_replica);
    client.say("FAILOVER");
    on_replica.wait_for("role", "master");
    on_replica.wait_for("redislock_quarantine_cause", "none");
    assert_forgotten(&mut on_replica, "k", token);
    on_replica.acquired("freed", "carol", 1_000);
}

#[test]
fn a_replica_without_a_memory_limit_takes_no_del_for_an_eviction() {
    let master = Server::start();
    let replica = replica_of(&master, &["maxmemory-policy allkeys-lru"]);
    let mut client = master.client();
    client.acquired("k", "alice", 600_000);
    client.say("DEL k");
    catch_up(&mut client, &mut replica.client());
    assert_eq!(replica.client().info("redislock_forgotten"), "0");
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
