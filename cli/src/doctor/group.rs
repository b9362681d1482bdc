//! Checks that a server fits the other servers.

use super::facts::Facts;
use super::finding::{Finding, fail, pass, warn};
use crate::output::time;

pub struct Group<'facts> {
    /// The server's master, or the server itself.
    pub master: &'facts Facts,
    /// The server with which all versions and clocks are compared.
    pub first: &'facts Facts,
    pub is_majority: bool,
}

fn version(facts: &Facts) -> Option<String> {
    let number = facts.module.as_ref()?.number("ver");
    Some(format!("{}.{}.{}", number / 10_000, number / 100 % 100, number % 100))
}

pub fn module(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    Some(match (version(facts), version(group.first)) {
        (None, _) => fail(
            "redis-lock is not loaded",
            "add to redis.conf, and restart: loadmodule /usr/local/lib/redis/modules/libredis_lock.so",
        ),
        _ if facts.is_on("redislock_stopped") => {
            fail("no locks are granted after an internal error", "restart the server")
        }
        (Some(own), Some(other)) if own != other => warn(
            format!("version {own}, but {} has {other}", group.first.host.addr()),
            "install the same version on all servers",
        ),
        (Some(own), _) => pass(format!("version {own}")),
    })
}

pub fn failover(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    facts.text("redislock.quarantine")?;
    for name in ["redislock.confirm-grants", "redislock.quarantine", "redislock.max-ttl-ms"] {
        if let (Some(own), Some(master)) = (facts.text(name), group.master.text(name))
            && own != master
        {
            let text = format!("{name} is {own}, but {master} on the master");
            return Some(fail(text, format!("CONFIG SET {name} {master}")));
        }
    }
    let replicas = group.master.number("connected_slaves")?;
    let (needed, has_quarantine) =
        (facts.number("min-replicas-to-write")?, facts.is_on("redislock.quarantine"));
    let twice = "a failover can give a lock to two clients";
    Some(match replicas {
        _ if needed > 0 && needed >= replicas => fail(
            "too few replicas for min-replicas-to-write, now or after a failover",
            format!("CONFIG SET min-replicas-to-write {}", replicas.saturating_sub(1)),
        ),
        _ if facts.is_on("redislock.confirm-grants") => confirmed(facts, replicas)?,
        1.. if group.is_majority => warn(twice, "remove the replicas of independent servers"),
        0 if group.is_majority && !has_quarantine => fail(
            "after a restart, this server can vote for a second holder",
            "CONFIG SET redislock.max-ttl-ms 60000 redislock.quarantine yes",
        ),
        0 => pass("no replica is connected"),
        _ if has_quarantine && needed > 0 => pass("quarantine keeps one holder"),
        2 => warn(twice, "CONFIG SET redislock.max-ttl-ms 60000 redislock.confirm-grants yes"),
        _ => warn(twice, "use two replicas and redislock.confirm-grants yes"),
    })
}

fn confirmed(facts: &Facts, replicas: u64) -> Option<Finding> {
    let verdict = facts.text("redislock_one_holder")?;
    Some(if replicas != 2 {
        let cure = if replicas < 2 {
            "add a replica with REPLICAOF"
        } else {
            "remove all but two replicas"
        };
        fail(
            format!("redislock.confirm-grants needs 2 replicas, but the master has {replicas}"),
            cure,
        )
    } else if facts.is_on("cluster_enabled") && facts.is_on("cluster-allow-replica-migration") {
        fail(
            "a replica can move to another master",
            "CONFIG SET cluster-allow-replica-migration no",
        )
    } else if verdict == "ok" || verdict == "off" {
        // The server updates its verdict only once a second.
        pass("confirmed grants keep one holder")
    } else {
        fail(
            format!("confirmed grants cannot keep their promise: {verdict}"),
            "change that setting",
        )
    })
}

pub fn clock(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    const MAX_DIFFERENCE_MS: i64 = 1_000;
    let difference_ms = (facts.clock_ms? - group.first.clock_ms?).abs();
    let text = format!("differs from {} by {}", group.first.host.addr(), time(difference_ms));
    Some(match difference_ms {
        _ if std::ptr::eq(facts, group.first) => pass("the reference for other servers"),
        ..=MAX_DIFFERENCE_MS => pass(text),
        _ => {
            warn(format!("{text}, so tokens can fall after a failover"), "timedatectl set-ntp true")
        }
    })
}
