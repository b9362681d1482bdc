//! `redis-lock doctor`. `docs/DOCTOR.md` is its manual.

mod access;
mod config_file;
mod facts;
mod failover;
mod finding;
mod grant;
mod group;
mod library;
mod link;
mod next_start;
mod process;
mod rejoin;
mod restart;
mod saved;
mod sentinel;
mod settings;
mod slots;
mod survey;
mod wait;

use crate::address::{Address, Kind};
use crate::clock::now;
use crate::failure::{FAILED, Failure, NO_SERVER, Result};
use crate::output::{Output, printable};
use crate::server::find_masters;
use facts::Facts;
use finding::{Finding, IRRELEVANT, Level, Row, skip};
use group::Group;
use serde_json::json;
use std::time::Duration;
use survey::Survey;

/// The pause between two rounds of `--wait`.
const PAUSE: Duration = Duration::from_millis(500);

/// A check returns `None` if the server does not show what the check needs.
type Check = fn(&Facts, &Group<'_>) -> Option<Finding>;

const CHECKS: &[(&str, Check)] = &[
    ("module", group::module),
    ("version", |facts, _| settings::version(facts)),
    ("retire", |facts, _| settings::retire(facts)),
    ("writes", |facts, _| facts.access.writes.clone().or(facts.master().and(Some(IRRELEVANT)))),
    ("grant", |facts, group| Some(grant::grant(facts, group))),
    ("lease-file", |facts, _| restart::lease_file(facts)),
    ("forgotten", |facts, _| restart::forgotten(facts)),
    ("loadmodule", |facts, _| next_start::loadmodule(facts)),
    ("saved", |facts, _| saved::saved(facts)),
    ("directory", next_start::directory),
    ("appendonly", |facts, _| settings::appendonly(facts)),
    ("appendfsync", |facts, _| settings::appendfsync(facts)),
    ("aof-preamble", |facts, _| settings::preamble(facts)),
    ("snapshots", |facts, _| settings::snapshots(facts)),
    ("eviction", |facts, _| settings::eviction(facts)),
    ("memory", |facts, _| settings::memory(facts)),
    ("replication", group::replication),
    ("failed-writes", |facts, _| link::failed_writes(facts)),
    ("ping-period", link::ping_period),
    ("priority", group::priority),
    ("swapdb", |facts, _| settings::swapdb(facts)),
    ("failover", failover::failover),
    ("full-sync", |facts, _| failover::full_sync(facts)),
    ("max-ttl", |facts, _| failover::max_ttl(facts)),
    ("tls", |facts, _| failover::tls(facts)),
    ("sentinels", group::sentinels),
    ("cluster", |facts, _| group::cluster(facts)),
    ("delays", |facts, _| failover::cluster_delays(facts)),
    ("open-slots", |facts, _| group::open_slots(facts)),
    ("quarantine", wait::quarantine),
    ("witnesses", |facts, _| wait::witnesses(facts)),
    ("tcp-keepalive", |facts, _| settings::keepalive(facts)),
    ("timeout", |facts, _| settings::timeout(facts)),
    ("maxclients", |facts, _| settings::maxclients(facts)),
    ("max-queued", |facts, _| settings::max_queued(facts)),
    ("acl", |facts, _| facts.access.acl.clone()),
    ("clock", group::clock),
];

/// Repeats the checks until none fails and each master has granted a lock, or until `wait` is over.
/// Prints the last report.
pub fn doctor(address: &Address, key: &str, wait: Duration, out: Output) -> Result<u8> {
    let progress = out.progress("asking the servers");
    let deadline = now().saturating_add(wait);
    let rows = loop {
        let report = check_all(address, key);
        let may_improve = match &report {
            Ok(rows) => has_failed(rows) || lacks_grant(rows),
            Err(failure) => failure.code == NO_SERVER,
        };
        let left = deadline.saturating_sub(now());
        if !may_improve || left.is_zero() {
            break report?;
        }
        std::thread::sleep(PAUSE.min(left));
    };
    drop(progress);
    print(&rows, out)?;
    if has_failed(&rows) {
        Ok(FAILED)
    } else if !wait.is_zero() && lacks_grant(&rows) {
        Err(Failure::new(FAILED, "--wait needs a grant from each master; see the check grant"))
    } else {
        Ok(0)
    }
}

fn lacks_grant(rows: &[Row]) -> bool {
    rows.iter().any(|row| row.check == "grant" && row.finding.level != Level::Pass)
}

fn has_failed(rows: &[Row]) -> bool {
    rows.iter().any(|row| row.finding.level == Level::Fail)
}

fn check_all(address: &Address, key: &str) -> Result<Vec<Row>> {
    let has_sentinels = matches!(address.kind, Kind::Sentinel { .. });
    let is_majority = matches!(address.kind, Kind::Majority);
    let mut survey = Survey { key, has_sentinels, rows: Vec::new() };
    let groups: Vec<_> = find_masters(address)?.iter().map(|host| survey.group(host)).collect();
    let all: Vec<_> = groups.iter().flatten().collect();
    let mut rows = survey.rows;
    let has_unreachable_servers = has_failed(&rows);
    for servers in &groups {
        for facts in servers {
            let group = Group {
                master: &servers[0],
                members: servers,
                all: &all,
                key,
                is_majority,
                has_sentinels,
                has_unreachable_servers,
            };
            rows.extend(examine(facts, &group));
        }
    }
    if let Some(slots) = all.iter().find_map(|facts| facts.slots.as_ref()) {
        rows.extend(slots.check_empty_masters());
    }
    if let Kind::Sentinel { name, login, .. } = &address.kind {
        let hosts = address.hosts.iter().map(|it| it.clone().set_redis_settings(login.clone()));
        rows.extend(sentinel::check(&Vec::from_iter(hosts), name, &all));
    }
    Ok(rows)
}

fn examine(facts: &Facts, group: &Group<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut skipped = Vec::new();
    for (name, check) in CHECKS {
        match check(facts, group) {
            Some(Finding { level: Level::Irrelevant, .. }) => {}
            Some(finding) => rows.push(Row { server: facts.name(), check: name, finding }),
            None => skipped.push(*name),
        }
    }
    if !skipped.is_empty() {
        let cure = "these checks need the module, and an administrator's login";
        let finding = skip(skipped.join(", "), cure);
        rows.push(Row { server: facts.name(), check: "not checked", finding });
    }
    rows
}

fn print(rows: &[Row], out: Output) -> Result {
    // Findings quote keys, files and what servers say.
    let plain = |text: &str| printable(text.as_bytes());
    let mut previous = None;
    for Row { server, check, finding } in rows {
        let Finding { level, text, cure } = finding;
        let level = format!("{level:?}").to_uppercase();
        let mut lines = format!("  {level}  {check:13}  {}", plain(text));
        if previous.replace(server) != Some(server) {
            lines = format!("{}\n{lines}", plain(server));
        }
        if let Some(cure) = cure {
            lines += &format!("\n{:23}fix: {}", "", plain(cure));
        }
        let json =
            json!({ "server": server, "check": check, "level": level, "text": text, "fix": cure });
        out.print(&lines, &json)?;
    }
    Ok(())
}
