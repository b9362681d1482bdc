//! `redis-lock doctor`

mod access;
mod facts;
mod finding;
mod group;
mod loadmodule;
mod settings;

use crate::address::{Address, Kind};
use crate::failure::{FAILED, Result};
use crate::output::Output;
use crate::server::{Server, find_masters};
use facts::Facts;
use finding::{Finding, Level, fail, warn};
use group::Group;
use redis_lock_client::redis::ConnectionInfo;
use serde_json::json;

/// A check returns `None` if the server does not show what the check needs.
type Check = fn(&Facts, &Group<'_>) -> Option<Finding>;

const CHECKS: [(&str, Check); 13] = [
    ("module", group::module),
    ("loadmodule", |facts, _| loadmodule::check(facts)),
    ("appendonly", |facts, _| settings::appendonly(facts)),
    ("appendfsync", |facts, _| settings::appendfsync(facts)),
    ("snapshots", |facts, _| settings::snapshots(facts)),
    ("eviction", |facts, _| settings::eviction(facts)),
    ("failover", group::failover),
    ("quarantine", |facts, _| settings::quarantine(facts)),
    ("tcp-keepalive", |facts, _| settings::keepalive(facts)),
    ("timeout", |facts, _| settings::timeout(facts)),
    ("maxclients", |facts, _| settings::maxclients(facts)),
    ("acl", |facts, _| Some(facts.access.clone())),
    ("clock", group::clock),
];

pub fn doctor(address: &Address, key: &str, out: Output) -> Result<u8> {
    let progress = out.progress("asking the servers");
    let mut findings = Vec::new();
    let has_sentinels = matches!(address.kind, Kind::Sentinel { .. });
    let mut visit = |host: &ConnectionInfo| {
        let facts =
            Server::connect(host).and_then(|server| Facts::gather(server, key, has_sentinels));
        let unreachable =
            |text| fail(text, "start the server, or correct the address or the login");
        facts
            .map_err(|it| {
                findings.push((host.addr().to_string(), "connection", unreachable(it.message)))
            })
            .ok()
    };
    let mut groups = Vec::new();
    for host in find_masters(address)? {
        let Some(named) = visit(&host) else { continue };
        let master = named.master().and_then(|host| visit(&host)).unwrap_or(named);
        let replicas: Vec<_> = master.replicas.iter().filter_map(&mut visit).collect();
        groups.push((master, replicas));
    }
    drop(progress);
    for (master, replicas) in &groups {
        let is_majority = matches!(address.kind, Kind::Majority);
        let group = Group { master, first: &groups[0].0, is_majority };
        for facts in [master].into_iter().chain(replicas) {
            let name = facts.host.addr().to_string();
            findings.extend(
                examine(facts, &group).into_iter().map(|(check, it)| (name.clone(), check, it)),
            );
        }
    }
    print(&findings, out)?;
    Ok(if findings.iter().any(|it| it.2.level == Level::Fail) { FAILED } else { 0 })
}

fn examine(facts: &Facts, group: &Group<'_>) -> Vec<(&'static str, Finding)> {
    let (mut findings, mut skipped) = (Vec::new(), Vec::new());
    for (name, check) in CHECKS {
        match check(facts, group) {
            Some(finding) => findings.push((name, finding)),
            None => skipped.push(name),
        }
    }
    if !skipped.is_empty() {
        let cure = "these checks need the module, and a user with +info +config|get";
        findings.push(("not checked", warn(skipped.join(", "), cure)));
    }
    findings
}

fn print(findings: &[(String, &str, Finding)], out: Output) -> Result {
    let mut previous = None;
    for (server, check, Finding { level, text, cure }) in findings {
        let level = format!("{level:?}").to_uppercase();
        let mut lines = format!("  {level}  {check:13}  {text}");
        if previous.replace(server) != Some(server) {
            lines = format!("{server}\n{lines}");
        }
        if let Some(cure) = cure {
            lines += &format!("\n{:23}fix: {cure}", "");
        }
        let json =
            json!({ "server": server, "check": check, "level": level, "text": text, "fix": cure });
        out.print(&lines, &json)?;
    }
    Ok(())
}
