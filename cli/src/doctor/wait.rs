//! Explains why a master waits, and what ends the wait.

use super::facts::Facts;
use super::finding::{Finding, Level, warn};
use super::group::Group;
use super::settings::{self, END_DOUBT};
use crate::doubt::Doubt;
use crate::forgotten::END_ALL;
use crate::output::time;

/// Settings that allow a wait of hours matter more than the present wait. But their fix does not
/// shorten the wait after a crash.
pub fn quarantine(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    let has_crashed = facts.text("redislock_quarantine_cause").is_some_and(|it| it == "crash");
    match settings::quarantine(facts) {
        Some(finding) if finding.level == Level::Fail && has_crashed => {
            Some(finding.and(explain_timed(facts)?))
        }
        Some(finding) if finding.level == Level::Fail => Some(finding),
        other => explain_doubt(facts, group).or_else(|| explain_timed(facts)).or(other),
    }
}

/// Returns `None` unless the server waits for leases that it may have lost. Needs no CONFIG.
fn explain_timed(facts: &Facts) -> Option<Finding> {
    let cause = facts.text("redislock_quarantine_cause")?;
    let left = time(facts.number("redislock_quarantine_left_ms")?.cast_signed());
    let text = format!("this server grants no locks for up to {left} (cause: {cause})");
    Some(match cause.as_str() {
        "crash" => warn(
            format!("{text}, because its machine has crashed, or its lease file was damaged"),
            format!("wait; {END_ALL}"),
        ),
        "start" | "promotion" => warn(
            text,
            "wait; if no old lock can exist, set redislock.quarantine to no and back to yes",
        ),
        // This wait lasts two seconds, and comes back with the setting.
        "stall" => warn(text, "wait"),
        _ => return None,
    })
}

/// Returns `None` if the server names no reason for a wait. Needs no CONFIG.
///
/// The finding is only a warning, because most doubts end within milliseconds. The check `grant`
/// fails if a doubt lasts.
fn explain_doubt(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    const CONNECT: &str = "connect both replicas, each with redislock.confirm-grants yes";
    let doubt = facts.doubt()?;
    let left = time(facts.number("redislock_quarantine_left_ms")?.cast_signed());
    let mut text = format!(
        "this server grants no locks for up to {left} (cause: doubt), because {}",
        doubt.why()
    );
    let culprits = group.members.iter().filter(|member| is_culprit(member, facts, doubt));
    let names = Vec::from_iter(culprits.map(Facts::name));
    if !names.is_empty() {
        text += &format!(": {}", names.join(", "));
    }
    let first = match doubt {
        Doubt::Silence => CONNECT,
        // A group that is just being formed has no former servers.
        Doubt::NewServer if facts.is_new() && !has_all_members(group) => CONNECT,
        Doubt::NewServer | Doubt::OtherGroup => "bring back a former server of this group",
        Doubt::Crash => "bring back a server of this group that has not crashed",
    };
    Some(warn(text, format!("{first}, or wait; {END_DOUBT}")))
}

fn has_all_members(group: &Group<'_>) -> bool {
    group.members.iter().filter(|member| member.confirms() == Some(true)).count() >= 3
}

fn is_culprit(member: &Facts, master: &Facts, doubt: Doubt) -> bool {
    match doubt {
        Doubt::Silence => false,
        Doubt::NewServer => member.is_new(),
        Doubt::OtherGroup => group_id(member).is_some() && group_id(member) != group_id(master),
        // A new server always shows a gap.
        Doubt::Crash => !member.is_new() && member.number("redislock_gap_left_ms") > Some(0),
    }
}

fn group_id(facts: &Facts) -> Option<String> {
    facts.text("redislock_group").filter(|id| !["new", "any", "off"].contains(&id.as_str()))
}
