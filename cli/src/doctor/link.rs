//! Checks what travels from a master to its replicas.

use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, warn};
use super::group::Group;
use crate::failover::NO_PINGS_S;

/// A replica skips a command that fails, and still confirms it.
///
/// The server also counts the errors in loading its AOF, and those that it sends to a replica.
pub fn failed_writes(facts: &Facts) -> Option<Finding> {
    if !facts.is_replica || facts.number("unexpected_error_replies")? == 0 {
        return Some(IRRELEVANT);
    }
    Some(warn(
        "a command of the master or of the AOF has failed here, so this replica can lack locks \
         or commits",
        "correct the cause, which its log calls CRITICAL, and give it the master's data again; \
         see docs/DOCTOR.md#a-failed-write",
    ))
}

/// A replica closes a link that is silent for its `repl-timeout`. The period of a replica counts
/// too, because a failover can make it the master.
pub fn ping_period(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    const DEFAULT_S: u64 = 10;
    let period_s = facts.number("repl-ping-replica-period")?;
    let timeout_s = group.members.iter().filter_map(|it| it.number("repl-timeout")).min()?;
    if period_s < timeout_s {
        return Some(IRRELEVANT);
    }
    let mut text = format!(
        "repl-ping-replica-period {period_s} is not below repl-timeout {timeout_s}, so idle \
         replicas of this server can time out"
    );
    if period_s == NO_PINGS_S {
        text += "; redis-lock failover may be running, or may have been killed";
    }
    let cure = match DEFAULT_S.min(timeout_s / 2) {
        0 => "on each server of the group: CONFIG SET repl-timeout 60".to_owned(),
        seconds => format!("CONFIG SET repl-ping-replica-period {seconds}"),
    };
    Some(warn(text, cure))
}
