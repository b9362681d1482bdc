//! Acquires and releases a lock, because only a grant shows that locks work.

use super::access::{DEFAULT_KEY, no_reply, refusal, refused};
use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, Level, fail, pass, skip};
use super::group::Group;
use super::next_start::may_lack_module;
use super::slots::own_key;
use crate::clock::now;
use crate::server::Server;
use redis_lock_client::redis::RedisResult;

const OWNER: &str = "doctor";
const TTL_MS: &str = "1000";

pub fn grant(facts: &Facts, group: &Group<'_>) -> Finding {
    if !facts.is(group.master) {
        return IRRELEVANT;
    }
    if facts.is_replica {
        let cure = "run doctor with the address of the master";
        return skip("no lock was tried, because doctor has not seen the master", cure);
    }
    let has_failed = |finding: &Option<Finding>| {
        finding.as_ref().is_some_and(|finding| finding.level == Level::Fail)
    };
    // Other checks report these faults.
    let is_hopeless = group.has_unreachable_servers
        || group.members.iter().any(may_lack_module)
        || has_failed(&facts.access.writes)
        || has_failed(&facts.access.acl);
    if is_hopeless {
        let cure = "see the checks connection, module, loadmodule, writes and acl";
        return skip("no lock was tried, because it would fail or do harm", cure);
    }
    match Server::connect(&facts.host) {
        Ok(mut server) => try_lock(&mut server, group.key).unwrap_or_else(|it| no_reply(&it)),
        Err(failure) => fail(failure.message, "start the server"),
    }
}

/// Leaves `key` itself alone, because a program may need that lock at this moment.
fn try_lock(server: &mut Server, key: &str) -> RedisResult<Finding> {
    let tag = own_key(server).map(|tag| format!("{{{tag}}}")).unwrap_or_default();
    // `DEFAULT_KEY` is used if the hash tag of `key` belongs to another master.
    for prefix in [key, DEFAULT_KEY] {
        let unused = format!("{prefix}:{}{tag}", now().as_nanos());
        let (code, detail) = refusal(server, &["lock.acquire", &unused, OWNER, TTL_MS])?;
        match code.as_str() {
            "MOVED" | "ASK" | "NOPERM" => {}
            "" => {
                refusal(server, &["lock.release", &unused, OWNER])?;
                return Ok(pass("the server has granted a lock"));
            }
            _ => return Ok(refused(&code, &detail)),
        }
    }
    Ok(skip(
        format!("cannot tell whether locks work, because this user cannot lock {key}:* here"),
        format!("give the user the rule ~{DEFAULT_KEY}:*"),
    ))
}
