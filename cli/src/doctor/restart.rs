//! Checks that a restart or an eviction frees no held lock. A master needs only INFO for that.

use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, fail, pass, warn};
use crate::forgotten::amount;
use crate::output::time;
use crate::quarantine::END_ALL;

const TWICE: &str = "a restart or an eviction can give a lock to two clients";

pub fn lease_file(facts: &Facts) -> Option<Finding> {
    facts.text("redislock_locks")?;
    // A server opens the file only after it has loaded its data, and says `off` until then.
    if facts.confirms()? || facts.number("loading") == Some(1) {
        return Some(IRRELEVANT);
    }
    Some(match facts.text("redislock_lease_file").as_deref() {
        None => warn(
            format!("this version of the module keeps no lease file, so {TWICE}"),
            "upgrade it by the steps of docs/UPGRADE.md",
        ),
        Some("missing") => fail(
            "this server grants and extends no locks, because it cannot use its lease file",
            "give the server a writable dir with free space (its log names the cause); or accept \
             second holders: CONFIG SET redislock.allow-second-holder yes",
        ),
        Some("on") => {
            let gap = time(facts.number("redislock_crash_gap_ms")?.cast_signed());
            let wait = format!("a crash of the machine would now stop grants for {gap}");
            pass(format!("a restart frees no held lock; {wait}"))
        }
        // A replica keeps no file in any case, so only its setting tells.
        _ if facts.is_master() || facts.is_on("redislock.allow-second-holder")? => warn(
            format!("redislock.allow-second-holder is yes, so {TWICE}"),
            "CONFIG SET redislock.allow-second-holder no",
        ),
        _ => IRRELEVANT,
    })
}

/// A replica only guesses which keys its master has evicted, so its count is no finding.
pub fn forgotten(facts: &Facts) -> Option<Finding> {
    facts.text("redislock_locks")?;
    Some(match facts.number("redislock_forgotten").filter(|_| facts.is_master()) {
        Some(count @ 1..) => warn(
            format!(
                "a restart or an eviction has left {}; each keeps its key closed",
                amount(count)
            ),
            format!(
                "wait for the releases or the ends of the leases; if an owner has stopped, run \
                 redis-lock release KEY OWNER; if no client holds a lock, {END_ALL}"
            ),
        ),
        _ => IRRELEVANT,
    })
}
