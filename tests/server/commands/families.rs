//! `LOCK.STATS` on a real server. `core/tests/stats` compares its figures with those of clients.

use crate::support::info::{field, integer};
use crate::support::{Client, Server, Transcript, catch_up, eventually, replica_of};
use redis::Value;

fn only_row(client: &mut Client) -> Value {
    let Value::Array(mut rows) = client.say("LOCK.STATS") else { panic!("no list") };
    assert_eq!(rows.len(), 1, "{rows:?}");
    rows.remove(0)
}

#[test]
fn the_longest_hold_can_be_one_that_still_lasts() {
    let server = Server::start();
    let mut client = server.client();
    client.acquired("job:0", "hung", 600_000);
    // One call of LOCK.STATS examines only some of these locks, and the server's cron examines the
    // rest.
    let script = "for n = 1, 20000 do redis.call('LOCK.ACQUIRE', 'job:' .. n, 'a', 600000) end";
    client.call(&["EVAL", script, "0"]);
    eventually("the oldest hold is found", || {
        let row = only_row(&mut client);
        assert_eq!((integer(&row, "holders"), integer(&row, "holds")), (20_001, 0));
        let is_named = |name, text: &str| *field(&row, name) == Value::BulkString(text.into());
        (is_named("longest-hold-key", "job:0") && is_named("longest-hold-owner", "hung"))
            .then_some(())
    });
}

#[test]
fn a_reset_keeps_the_present_holders_and_the_counters_of_info() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE gone alice 60000               -> t1
        LOCK.RELEASE gone alice                     -> 1
        LOCK.ACQUIRE k alice 60000                  -> u1
        LOCK.ACQUIRE k bob 60000 QUEUE 60000        -> nil
        LOCK.STATS RESET                            -> 1
        LOCK.STATS MATCH gone                       -> []
        LOCK.STATS      -> [[family, k, db, 0, grants, 0, waited, 0, gave-up, 0, expired, 0, extensions, 0, holders, 1, waiters, 1, ...
        ",
    );
    assert_eq!(at.client.info("redislock_grants_at_once"), "2");
}

#[test]
fn config_rewrite_keeps_the_patterns() {
    let mut server = Server::start();
    server.client().call(&["CONFIG", "SET", "redislock.stats-patterns", "a:* b:*"]);
    server.client().say("CONFIG REWRITE");
    server.kill();
    assert_eq!(server.start_on_file_or_end(), None);
    assert_eq!(server.client().texts("CONFIG GET redislock.stats-patterns")[1], "a:* b:*");
}

#[test]
fn a_restart_keeps_only_the_holders() {
    let mut server = Server::with(&["appendonly yes", "appendfsync always"]);
    let mut client = server.client();
    client.acquired("seat:1", "alice", 600_000);
    client.acquired("seat:2", "alice", 600_000);
    client.release("seat:2", "alice");
    server.crash();
    let row = only_row(&mut server.client());
    assert_eq!(["holders", "grants", "holds"].map(|name| integer(&row, name)), [1, 0, 0]);
}

#[test]
fn a_new_master_begins_with_its_holders_and_waiters() {
    let settings = ["redislock.replicate-queue yes"];
    let master = Server::with(&settings);
    let replica = replica_of(&master, &settings);
    let mut old = master.client();
    let mut new = replica.client();
    old.acquired("seat:1", "alice", 600_000);
    old.say("LOCK.ACQUIRE seat:1 bob 600000 QUEUE 600000");
    old.acquired("seat:2", "alice", 600_000);
    old.release("seat:2", "alice");
    catch_up(&mut old, &mut new);
    assert_eq!(new.say("LOCK.STATS"), Value::Array(Vec::new()));
    new.promote_without_pause();
    let columns = ["holders", "waiters", "grants", "holds"];
    assert_eq!(columns.map(|name| integer(&only_row(&mut new), name)), [1, 1, 0, 0]);
    assert!(integer(&only_row(&mut new), "blocking-hold-us") > 0);
    new.release("seat:1", "alice");
    new.acquired("seat:1", "bob", 600_000);
    assert_eq!(columns.map(|name| integer(&only_row(&mut new), name)), [1, 0, 1, 1]);
}

#[test]
fn only_the_newest_hold_of_a_lock_with_waiters_is_blocking() {
    let server = Server::start();
    let mut client = server.client();
    client.say("LOCK.ACQUIRE pool:1 old 600000 LIMIT 2");
    client.acquired("pool:2", "unwanted", 600_000);
    let age = eventually("both holds have an age", || {
        Some(integer(&only_row(&mut client), "longest-hold-us")).filter(|us| *us > 20_000)
    });
    assert_eq!(integer(&only_row(&mut client), "blocking-hold-us"), 0);
    client.say("LOCK.ACQUIRE pool:1 first 600000 LIMIT 2");
    client.say("LOCK.ACQUIRE pool:1 second 600000 LIMIT 2 QUEUE 600000");
    client.say("LOCK.ACQUIRE pool:1 third 600000 LIMIT 2 QUEUE 600000");
    client.release("pool:1", "first");
    let blocking = integer(&only_row(&mut client), "blocking-hold-us");
    let longest = integer(&only_row(&mut client), "longest-hold-us");
    assert!(0 < blocking && blocking + age <= longest, "{blocking} + {age}, {longest}");
}

#[test]
fn info_says_why_the_figures_began() {
    let master = Server::start();
    let mut client = master.client();
    assert_eq!(client.info("redislock_stats_since"), "start");
    client.say("LOCK.STATS RESET");
    assert_eq!(client.info("redislock_stats_since"), "reset");
    client.say("CONFIG SET redislock.stats-patterns a");
    assert_eq!(client.info("redislock_stats_since"), "patterns");
    let replica = replica_of(&master, &[]);
    let mut client = replica.client();
    assert_eq!(client.info("redislock_stats_since"), "none");
    client.say("REPLICAOF NO ONE");
    assert_eq!(client.info("redislock_stats_since"), "promotion");
}
