//! `INFO redislock`

use crate::support::{Client, Server, Transcript, replica_of};
use std::collections::BTreeMap;

const FIELDS: [&str; 45] = [
    "locks",
    "waiters",
    "queued",
    "longest_queue",
    "grants_at_once",
    "grants_after_wait",
    "failed_tries",
    "wait_timeouts",
    "refused_waits",
    "releases",
    "extends",
    "expired_leases",
    "session_ends",
    "forced_breaks",
    "undelivered_grants",
    "stale_guards",
    "wait_us_sum",
    "wait_us_p50",
    "wait_us_p90",
    "wait_us_p99",
    "wait_us_p999",
    "wait_us_max",
    "last_token",
    "quarantine_left_ms",
    "stopped",
    "withheld_replies",
    "unconfirmed_replies",
    "one_holder",
    "quarantine_cause",
    "gap_left_ms",
    "note_pages",
    "retirement",
    "mode_changes",
    "group",
    "doubt_reason",
    "server_tested",
    "stats_since",
    "stats_period_ms",
    "server_newer",
    "lease_file",
    "forgotten",
    "crash_gap_ms",
    "watched_by",
    "counted_replicas",
    "late_replicas",
];

fn fields(client: &mut Client, section: &str) -> Vec<(String, u64)> {
    let text = client.text(&format!("INFO {section}"));
    let field = |line: &str| {
        let (name, value) = line.strip_prefix("redislock_")?.split_once(':')?;
        // Some values are words, such as that of `one_holder`.
        Some((name.to_owned(), value.parse().unwrap_or_default()))
    };
    text.lines().filter_map(field).collect()
}

fn stats(client: &mut Client) -> BTreeMap<String, u64> {
    fields(client, "redislock").into_iter().collect()
}

#[test]
fn the_fields_have_a_fixed_order() {
    let server = Server::start();
    let mut client = server.client();
    for section in ["redislock", "modules", "everything"] {
        let names = fields(&mut client, section).into_iter().map(|(name, _)| name);
        assert_eq!(names.collect::<Vec<_>>(), FIELDS, "INFO {section}");
    }
    assert_eq!(fields(&mut client, "default"), []);
}

#[test]
fn everything_that_happens_is_counted_once() {
    let mut at = Transcript::with(&["redislock.max-waiters 1"]);
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        LOCK.ACQUIRE k bob 60000                    -> nil
        LOCK.EXTEND k alice 90000                   -> 1
        LOCK.ACQUIRE k bob 60000 BLOCK 1            -> nil
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
        LOCK.ACQUIRE k dave 60000 BLOCK 1           -> QUEUEFULL...
        ",
    );
    let now = stats(&mut at.client);
    assert_eq!([now["locks"], now["waiters"], now["longest_queue"]], [1, 1, 1]);
    at.check(
        "
        LOCK.RELEASE k alice                        -> 1
        carol:                                      -> t2
        LOCK.GUARD k t1 SET string x                -> STALE...
        LOCK.COMMIT k t1 2 INCR a 2 INCR b          -> STALE...
        DEL k                                       -> 1
        LOCK.ACQUIRE k dave 1                       -> t3
        EXISTS k                                    => 0
        erin: LOCK.ACQUIRE k erin 60000 SESSION     -> t4
        erin: CLOSE
        EXISTS k                                    => 0
        ",
    );
    let now = stats(&mut at.client);
    for (name, count) in [
        ("locks", 0),
        ("waiters", 0),
        ("queued", 0),
        ("longest_queue", 0),
        ("grants_at_once", 3),
        ("grants_after_wait", 1),
        ("wait_timeouts", 1),
        ("refused_waits", 1),
        ("releases", 1),
        ("extends", 1),
        ("expired_leases", 1),
        ("session_ends", 1),
        ("forced_breaks", 1),
        ("undelivered_grants", 0),
        ("stale_guards", 2),
        ("last_token", at.token("t4") as u64),
        ("quarantine_left_ms", 0),
        ("stopped", 0),
    ] {
        assert_eq!(now[name], count, "{name}: {now:?}");
    }
    assert!(now["failed_tries"] >= 1, "{now:?}");
    assert!(0 < now["wait_us_p50"] && now["wait_us_p50"] <= now["wait_us_max"], "{now:?}");
    assert_eq!(now["wait_us_sum"], now["wait_us_max"], "one client has waited");
}

#[test]
fn a_replica_counts_its_locks_and_not_what_its_master_does() {
    let master = Server::start();
    let replica = replica_of(&master, &[]);
    let mut client = master.client();
    client.acquired("k", "alice", 60_000);
    client.acquired("other", "alice", 60_000);
    client.release("other", "alice");
    client.acquired("broken", "alice", 60_000);
    assert_eq!(client.number("DEL broken"), 1);
    assert_eq!(client.number("WAIT 1 20000"), 1);
    let now = stats(&mut replica.client());
    assert_eq!(now["locks"], 1);
    for counter in ["grants_at_once", "releases", "forced_breaks"] {
        assert_eq!(now[counter], 0, "{counter}");
    }
}

/// When the server loads an AOF, it repeats the commands that broke the locks.
#[test]
fn a_restart_does_not_count_broken_locks_again() {
    let mut server = Server::with(&["appendonly yes", "appendfsync always"]);
    let mut client = server.client();
    for command in ["DEL k", "FLUSHALL", "SET k x"] {
        client.acquired("k", "alice", 60_000);
        client.say(command);
    }
    client.acquired("held", "alice", 60_000);
    assert_eq!(stats(&mut client)["forced_breaks"], 3);
    server.crash();
    let now = stats(&mut server.client());
    assert_eq!([now["locks"], now["forced_breaks"]], [1, 0]);
}

#[test]
fn the_server_counts_the_errors_of_waiters() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
        CONFIG RESETSTAT
        SET k x
        bob:                                        -> WRONGTYPE...
        ",
    );
    assert_eq!(at.client.info("errorstat_WRONGTYPE"), "count=1");
    assert!(at.client.info("cmdstat_lock.acquire").contains("failed_calls=1"));
}
