//! Explains why a master waits, and what ends the wait.

use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, Level, warn};
use super::group::Group;
use super::settings;
use crate::doubt::Doubt;
use crate::output::time;
use crate::quarantine::{END_ALL, how_long};

const END_DOUBT: &str =
    "if no old lock can exist, set redislock.confirm-grants to no and back to yes";
const IF_ONLY_MASTER: &str = "if no other server is the master or can become it";

/// Settings that allow a wait of hours matter more than the present wait. But their fix shortens
/// only the wait after a start.
pub fn quarantine(facts: &Facts, group: &Group<'_>) -> Option<Finding> {
    let has_started = facts.text("redislock_quarantine_cause").is_some_and(|it| it == "start");
    let present = explain_doubt(facts, group).or_else(|| explain(facts));
    match settings::quarantine(facts) {
        Some(finding) if finding.level == Level::Fail => {
            Some(finding.and(present.filter(|_| !has_started).unwrap_or(IRRELEVANT)))
        }
        other => present.or(other),
    }
}

/// Returns `None` unless the server is in quarantine. Needs no CONFIG.
fn explain(facts: &Facts) -> Option<Finding> {
    let cause = facts.text("redislock_quarantine_cause")?;
    let left_ms = facts.number("redislock_quarantine_left_ms").filter(|ms| *ms > 0)?;
    let how_long = how_long(&cause, left_ms.cast_signed());
    let text = format!("this server grants no locks {how_long} (cause: {cause})");
    let because = |reason: &str, cure: String| warn(format!("{text}, because {reason}"), cure);
    let wait = format!("wait; if no client holds a lock, {END_ALL}");
    Some(match cause.as_str() {
        "crash" => because("a machine has crashed, or a lease file was damaged", wait),
        "start" => because("it has started without its lease file", wait),
        "promotion" => because(
            "it may lack leases of its old master",
            format!("wait; if the old master is down, and no client holds a lock, {END_ALL}"),
        ),
        "witnesses" => {
            let others = match facts.text("redislock_watched_by")?.as_str() {
                "cluster" => "most masters",
                "unnamed-sentinels" => "all its replicas",
                _ => "all its replicas, or most sentinels",
            };
            because(
                "it may have been replaced",
                format!("let {others} reach this server; {IF_ONLY_MASTER}, {END_ALL}"),
            )
        }
        "old-master" => because(
            "it had left that master, which may still grant locks",
            format!(
                "make the old master a replica of this server; if it is down for good, and no \
                 client holds a lock, {END_ALL}"
            ),
        ),
        "replicas" => warn(text, "remove all but two replicas"),
        "doubt" | "notes" => warn(text, format!("connect both replicas, or wait; {END_DOUBT}")),
        _ => warn(text, "wait"),
    })
}

/// Reports a replica that stops commits now, and sentinels that cannot end such a stop.
pub fn witnesses(facts: &Facts) -> Option<Finding> {
    facts.text("redislock_locks")?;
    if !facts.is_master() || !facts.knows_failovers() {
        return Some(IRRELEVANT);
    }
    let (waiting, stopped) = match facts.confirms()? {
        true => ("commits and guarded writes", "commits and guarded writes"),
        false => ("commits, guarded writes and long leases", "all locks"),
    };
    let counted = facts.number("redislock_counted_replicas")?;
    let late = match facts.number("redislock_late_replicas")? {
        0 => IRRELEVANT,
        late => warn(
            format!(
                "{late} of {counted} replicas are late, so {waiting} stop until they catch up, or \
                 until the witnesses vouch for this master, which usually takes seconds"
            ),
            format!("wait, or start the replicas and witnesses; {IF_ONLY_MASTER}, {END_ALL}"),
        ),
    };
    let unnamed = match facts.text("redislock_watched_by")? == "unnamed-sentinels" {
        true => warn(
            format!(
                "this master cannot tell its sentinels from other clients, so {stopped} stop \
                 whenever a replica is missing, until it is back"
            ),
            format!(
                "do not rename CLIENT or CLUSTER, and give the sentinels' user +client|setname; to \
                 end such a stop {IF_ONLY_MASTER}, {END_ALL}"
            ),
        ),
        false => IRRELEVANT,
    };
    Some(late.and(unnamed))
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
