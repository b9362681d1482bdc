//! Checks that the user `default` may run the commands of the AOF. Many servers load the AOF's
//! transactions with that user's rights, and drop each command that it may not run.

use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, pass, warn};
use crate::failure::Result;
use crate::locks::Fields;
use crate::server::Server;
use redis_lock_client::redis::cmd;
use std::collections::BTreeSet;

/// Nobody can log in as a user with these rules.
const SAFE_RULES: &str = "default off ~* &* +@all";

#[derive(Clone, Copy)]
pub enum Rights {
    Enough,
    /// The user lacks only `@dangerous`, where an older module has its records.
    LacksOldRecords,
    Limited,
}

pub fn check(facts: &Facts) -> Option<Finding> {
    if !loads_as_default(facts)? {
        return Some(IRRELEVANT);
    }
    Some(match facts.default_rights? {
        Rights::Enough => pass("the user default may load locks and ordinary writes from the AOF"),
        // These are no failures, because a distribution can add the server's fix to an older version.
        Rights::LacksOldRecords => warn(
            "a restart with this module can lose locks, because the user default lacks @dangerous",
            "upgrade the module at the next restart; before that: BGREWRITEAOF",
        ),
        // An open connection would get the new rights. Without the rewrite, the next start would run
        // the commits that an earlier start has dropped.
        Rights::Limited => warn(
            "a restart can lose commits and locks, because this version loads the AOF with the \
             limited rights of the user default",
            format!(
                "log in as another administrator; let clients, replicas and sentinels log in as \
                 other users; change the user's line in redis.conf or the ACL file to \
                 `user {SAFE_RULES}`; then: ACL SETUSER default off; \
                 CLIENT KILL USER default; ACL SETUSER {SAFE_RULES}; BGREWRITEAOF"
            ),
        ),
    })
}

/// Returns `None` if the rights are hidden, or do not matter.
pub fn rights(server: &mut Server, facts: &Facts) -> Option<Rights> {
    // A forbidden question would appear in ACL LOG.
    let is_administrator = !facts.settings.is_empty() && facts.acl_names.is_some();
    if !is_administrator || !loads_as_default(facts)? {
        return None;
    }
    read_rights(server, facts).ok()
}

fn loads_as_default(facts: &Facts) -> Option<bool> {
    let has_bug = match facts.valkey_version() {
        Some(version) => version < [9, 1, 2],
        None => facts.version()? < [8, 6, 0],
    };
    Some(has_bug && facts.number("aof_enabled")? == 1)
}

fn read_rights(server: &mut Server, facts: &Facts) -> Result<Rights> {
    let user: Fields = server.call(cmd("ACL").arg("GETUSER").arg("default"))?;
    if user.text("keys") != "~*" {
        return Ok(Rights::Limited);
    }
    let needed = needed_commands(server)?;
    let rules = user.text("commands");
    for denied in rules.split(' ').filter_map(|rule| rule.strip_prefix('-')) {
        let is_needed = match denied.strip_prefix('@') {
            Some("all") => true,
            Some("dangerous") => false,
            Some(category) => !commands_in(server, category)?.is_disjoint(&needed),
            // A rule for a command also applies to its subcommands, such as `xgroup|create`.
            None => needed.iter().any(|it| it == denied || it.starts_with(&format!("{denied}|"))),
        };
        if is_needed {
            return Ok(Rights::Limited);
        }
    }
    if rules.contains("-@dangerous") && has_dangerous_records(facts) {
        return Ok(Rights::LacksOldRecords);
    }
    Ok(Rights::Enough)
}

/// Returns the commands that locks and commits leave in the AOF. Leaves out the dangerous ones,
/// such as FLUSHALL, because operators have good reasons to forbid them.
fn needed_commands(server: &mut Server) -> Result<BTreeSet<String>> {
    let mut names = &commands_in(server, "write")? - &commands_in(server, "dangerous")?;
    names.retain(|name| !name.starts_with("lock.") && !name.starts_with("function|"));
    names.extend(["lock._grant", "lock._end", "lock._queue", "select"].map(String::from));
    Ok(names)
}

fn commands_in(server: &mut Server, category: &str) -> Result<BTreeSet<String>> {
    server.call(cmd("ACL").arg("CAT").arg(category))
}

/// Returns whether `LOCK._GRANT` is in `@dangerous`, as in the modules before 0.8.0. Redis 7.0 has
/// no categories for the commands of modules.
fn has_dangerous_records(facts: &Facts) -> bool {
    let is_old = facts.module.as_ref().is_some_and(|it| it.number("ver") < 800);
    is_old && facts.version() >= Some([7, 2, 0])
}
