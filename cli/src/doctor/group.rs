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
    // This comes first, because it needs no CONFIG.
    if let Some(finding) = broken_promise(facts) {
        return Some(finding);
    }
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
        2 => warn(twice, "CONFIG SET redislock.confirm-grants yes"),
        _ => warn(twice, "use two replicas and redislock.confirm-grants yes"),
    })
}

/// Passes on the reason in `redislock_one_holder`, unless [`confirmed`] can say more.
fn broken_promise(facts: &Facts) -> Option<Finding> {
    let reason = facts.text("redislock_one_holder")?;
    let replicas = facts.number("connected_slaves")?;
    let cure = match reason.as_str() {
        "ok" | "off" => return None,
        "no replica" | "more than two replicas" if replicas != 2 => return None,
        "no replica" => "check that the replicas run, and have loaded their data",
        "more than two replicas" => "remove all but two replicas",
        "this replica has a replica" => "stop the server that follows this replica",
        "maxmemory-policy can evict locks" => "CONFIG SET maxmemory-policy noeviction",
        "cluster-allow-replica-migration is yes" => "CONFIG SET cluster-allow-replica-migration no",
        "answers do not reach the master" => {
            "let this replica open a second connection to its master; its log has the error"
        }
        "tls-cluster could not be set back" => "make the files of the TLS certificates readable",
        it if it.ends_with("has been renamed") => {
            "remove that rename-command from redis.conf, and restart; use ACL rules instead"
        }
        _ => "change that setting",
    };
    Some(fail(format!("confirmed grants cannot keep their promise: {reason}"), cure))
}

fn confirmed(facts: &Facts, replicas: u64) -> Option<Finding> {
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
    } else if facts.is_on("repl-diskless-sync") && facts.number("repl-diskless-sync-delay")? > 0 {
        warn(
            "after a failover, new locks can wait for the delay of a full resynchronization",
            "CONFIG SET repl-diskless-sync-delay 0",
        )
    } else {
        pass("confirmed grants keep one holder")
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
