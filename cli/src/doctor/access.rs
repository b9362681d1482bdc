//! Checks the permissions of the user.

use super::finding::{Finding, fail, pass, warn};
use crate::server::Server;
use redis_lock_client::redis::cmd;

/// The server checks permissions before the module reads the arguments. So the probes have invalid
/// arguments, and change nothing. ACL DRYRUN would need the rights of an administrator.
pub fn check(mut server: Server, key: &str, has_sentinels: bool) -> Finding {
    let user = server.host.redis_settings().username().unwrap_or("default").to_owned();
    let mut refusal = |words: &[&str]| {
        let error = cmd(words[0]).arg(&words[1..]).exec(&mut server.connection).err()?;
        (error.code() == Some("NOPERM")).then(|| error.to_string())
    };
    let mut needed = std::collections::BTreeSet::new();
    for probe in [
        &["lock.acquire", key, "", "0"][..],
        &["lock.extend", key, "", "0"],
        &["lock.release", key, ""],
        &["lock.macquire", "1", key, "", "0"],
        &["lock.mextend", "1", key, "", "0"],
        &["lock.mrelease", "1", key, ""],
        &["lock.fence", key, ""],
        &["lock.guard", key, "", "SET", key, ""],
    ] {
        needed.extend(refusal(probe).map(|text| match text.contains(" to run ") {
            true => format!("+{}", probe[0]),
            false => format!("~{key}"),
        }));
    }
    // Clients check that the server that a sentinel names is a master.
    needed.extend(refusal(&["role"]).filter(|_| has_sentinels).and(Some("+role".to_owned())));
    let tracking = refusal(&["client", "tracking", "off"]).and(Some("+client|tracking"));
    let channels = refusal(&["subscribe", "doctor:0:grants:0"]).and(Some("+subscribe &*:grants:*"));
    let useful: Vec<_> = tracking.into_iter().chain(channels).map(String::from).collect();
    let cure = |rules: Vec<String>| format!("ACL SETUSER {user} {}", rules.join(" "));
    if !needed.is_empty() {
        fail(format!("{user} lacks permissions to lock {key}"), cure(Vec::from_iter(needed)))
    } else if !useful.is_empty() {
        warn(format!("{user} hears late of grants and losses"), cure(useful))
    } else {
        pass(format!("{user} may lock {key}, and gets notifications"))
    }
}
