//! Checks the settings that concern one server.

use super::facts::Facts;
use super::finding::{Finding, fail, pass, warn};
use crate::output::time;

/// Returns whether the server waits for old leases when it may have lost locks.
fn can_wait(facts: &Facts) -> bool {
    facts.is_on("redislock.quarantine") || facts.is_on("redislock.confirm-grants")
}

pub fn appendonly(facts: &Facts) -> Option<Finding> {
    Some(match facts.number("aof_enabled")? {
        0 if facts.is_on("redislock.confirm-grants") => pass("confirmed grants need no AOF"),
        0 => warn("without the AOF, a crash frees held locks", "CONFIG SET appendonly yes"),
        _ => pass("the AOF is on"),
    })
}

pub fn appendfsync(facts: &Facts) -> Option<Finding> {
    Some(match facts.text("appendfsync")?.as_str() {
        _ if can_wait(facts) => {
            pass("after a crash, the server waits for locks that it may have lost")
        }
        "no" => warn("a crash can lose half a minute of grants", "CONFIG SET appendfsync everysec"),
        "everysec" => pass("everysec: a crash can lose the last two seconds of the AOF"),
        other => pass(other),
    })
}

pub fn snapshots(facts: &Facts) -> Option<Finding> {
    Some(match !facts.text("save")?.is_empty() && facts.is_on("stop-writes-on-bgsave-error") {
        true => warn(
            "after a failed snapshot, nobody can extend or release a lock",
            "CONFIG SET stop-writes-on-bgsave-error no",
        ),
        false => pass("a failed snapshot does not stop locks"),
    })
}

pub fn eviction(facts: &Facts) -> Option<Finding> {
    let (policy, cure) =
        (facts.text("maxmemory_policy")?, "CONFIG SET maxmemory-policy noeviction");
    Some(match facts.number("maxmemory")? {
        _ if !policy.starts_with("allkeys") => pass(format!("{policy} evicts no locks")),
        0 => warn(format!("{policy} evicts held locks once maxmemory is set"), cure),
        _ => fail(format!("{policy} can evict held locks"), cure),
    })
}

pub fn quarantine(facts: &Facts) -> Option<Finding> {
    const LONG_MS: i64 = 3_600_000;
    let max_ttl_ms = facts.number("redislock.max-ttl-ms")?.cast_signed();
    let left_ms = facts.number("redislock_quarantine_left_ms")?.cast_signed();
    let is_timed = facts.is_on("redislock.quarantine");
    let event = if is_timed { "a crash or failover" } else { "only two failures at once" };
    let longest = format!("{event} can stop all grants for {}", time(max_ttl_ms));
    let cause = facts.text("redislock_quarantine_cause").unwrap_or_else(|| "unknown".into());
    Some(if !can_wait(facts) {
        pass("off")
    } else if is_timed && max_ttl_ms > LONG_MS {
        fail(longest, "CONFIG SET redislock.max-ttl-ms 60000")
    } else if cause == "replicas" {
        warn("this server grants no locks (cause: replicas)", "remove all but two replicas")
    } else if left_ms > 0 {
        let (first, setting) = match cause.as_str() {
            "doubt" | "notes" => ("connect both replicas, or wait", "confirm-grants"),
            _ => ("wait", if is_timed { "quarantine" } else { "confirm-grants" }),
        };
        warn(
            format!("this server grants no locks for up to {} (cause: {cause})", time(left_ms)),
            format!(
                "{first}; if no old lock can exist, set redislock.{setting} to no and back to yes"
            ),
        )
    } else {
        pass(longest)
    })
}

pub fn keepalive(facts: &Facts) -> Option<Finding> {
    Some(match facts.number("tcp-keepalive")? {
        seconds @ 1..=30 => pass(format!("{seconds} s")),
        _ => warn("a dead machine stays in the queues for minutes", "CONFIG SET tcp-keepalive 10"),
    })
}

pub fn timeout(facts: &Facts) -> Option<Finding> {
    Some(match facts.number("timeout")? {
        0 => pass("idle connections stay open"),
        seconds => warn(
            format!("a hold with SESSION ends when its connection is idle for {seconds} s"),
            "CONFIG SET timeout 0",
        ),
    })
}

pub fn maxclients(facts: &Facts) -> Option<Finding> {
    let (clients, allowed) = (facts.number("maxclients")?, facts.number("redislock.max-waiters")?);
    // The module keeps a tenth of the connections for clients that do not wait.
    let room = allowed.min(clients - clients / 10);
    let waiters = facts.number("redislock_waiters")?;
    let text = format!("{waiters} of at most {room} connections wait");
    Some(if waiters > 0 && waiters * 10 >= room * 8 {
        let (clients, allowed) = (clients.max(waiters * 3), waiters * 2);
        warn(text, format!("CONFIG SET maxclients {clients} redislock.max-waiters {allowed}"))
    } else if allowed > clients {
        let cure = format!("CONFIG SET maxclients {}", (allowed * 10).div_ceil(9));
        warn(format!("{text}, although redislock.max-waiters is {allowed}"), cure)
    } else {
        pass(text)
    })
}
