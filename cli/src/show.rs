//! `redis-lock list` and `redis-lock info`

pub mod standstill;

use crate::address::Address;
use crate::failure::Result;
use crate::forgotten;
use crate::locks::{self, Fields};
use crate::output::{Output, table, time};
use crate::server::{Server, masters};
use serde_json::json;
use standstill::Standstill;
use std::collections::BTreeSet;

pub const COLUMNS: [&str; 8] =
    ["KEY", "DB", "MODE", "HOLDERS", "AGE", "WAITERS", "LONGEST WAIT", "OLDEST OWNER"];

/// Returns the cells for a lock of LOCK.LIST.
pub fn row(lock: &Fields) -> [String; 8] {
    let number = |name| lock.number(name).to_string();
    let wait =
        if lock.number("waiters") > 0 { time(lock.number("longest-wait-ms")) } else { "-".into() };
    let key = lock.text("key");
    let age = time(lock.number("held-ms"));
    let owner = lock.text("oldest-owner");
    [key, number("db"), mode(lock), number("holders"), age, number("waiters"), wait, owner]
}

fn mode(fields: &Fields) -> String {
    match (fields.text("mode"), fields.number("limit")) {
        (mode, _) if mode.is_empty() => "free".to_owned(),
        (mode, 0) => mode,
        (mode, limit) => format!("{mode} {limit}"),
    }
}

pub fn list(address: &Address, pattern: &str, only_waiting: bool, out: Output) -> Result {
    let progress = out.progress("reading the locks");
    let mut servers = masters(address)?;
    let mut lines = Vec::new();
    let has_several = servers.len() > 1;
    let line = |cells: String, server: &str| {
        if has_several { format!("{cells}\t{server}") } else { cells }
    };
    for server in &mut servers {
        locks::scan(server, pattern, only_waiting, |lock| {
            if out.is_json {
                return out.print("", &lock.json());
            }
            lines.push(line(row(&lock).join("\t"), &lock.text("server")));
            Ok(())
        })?;
        if let Some(count @ 1..) = forgotten::on_server(server) {
            let amount = forgotten::amount(count);
            let text = format!("has {amount}, which this list can miss: use `redis-lock info KEY`");
            progress.suspend(|| out.warn(&format!("{} {text}", server.name)));
        }
    }
    if out.is_json {
        return Ok(());
    }
    lines.sort();
    lines.insert(0, line(COLUMNS.join("\t"), "SERVER"));
    let text = table(lines);
    drop(progress);
    out.print(&text, &serde_json::Value::Null)
}

pub fn info(address: &Address, key: &[u8], out: Output) -> Result {
    for mut server in masters(address)? {
        let Some(lock) = locks::read(&mut server, key, None)? else { continue };
        // A user who may read a lock need not have the permissions for these two commands.
        let info = server.info("redislock").ok();
        let standstill = info.as_ref().map(Standstill::read);
        let is_held = lock.number("holders") > 0;
        let other_dbs = if is_held { None } else { other_dbs(&mut server, key).ok() };
        let mut json = lock.json();
        json["db"] = json!(server.db());
        json["other-dbs"] = json!(other_dbs);
        json["forgotten"] = json!(forgotten::in_lock(&lock));
        Standstill::add_to(&mut json, standstill.as_ref());

        let mut facts = Vec::new();
        if let Some(text) = standstill.as_ref().and_then(Standstill::text) {
            facts.push(text);
        }
        if forgotten::in_lock(&lock) > 0 {
            facts.push(forgotten::EXPLANATION.to_owned());
        }
        if let Some(dbs) = &other_dbs {
            facts.extend(dbs.iter().map(|db| format!("database {db} has a lock with this key")));
        }
        if lock.text("role") == "replica" {
            facts.push("this server is a replica, and may be behind".to_owned());
        }
        let mut state = match is_held || facts.is_empty() {
            true => mode(&lock),
            false => format!("no holder in database {}", server.db()),
        };
        if !is_held && standstill.is_none() {
            facts.push("cannot check for a quarantine without INFO".to_owned());
        }
        if !is_held && other_dbs.is_none() {
            facts.push("cannot check other databases without LOCK.LIST".to_owned());
        }
        if !is_held && info.as_ref().is_some_and(|info| forgotten::in_info(info) > 0) {
            facts.push("cannot check other databases for forgotten holds".to_owned());
        }
        for fact in facts {
            state += &format!("; {fact}");
        }
        out.print(&describe_as(&lock, &state), &json)?;
    }
    Ok(())
}

/// Returns the databases in which somebody holds this key, except the database of the address.
fn other_dbs(server: &mut Server, key: &[u8]) -> Result<BTreeSet<i64>> {
    let mut dbs = BTreeSet::new();
    locks::scan(server, locks::literal(key), false, |lock| {
        dbs.insert(lock.number("db"));
        Ok(())
    })?;
    dbs.remove(&server.db());
    Ok(dbs)
}

/// Describes a reply of LOCK.INFO, which alone cannot tell that a lock is free.
pub fn describe(lock: &Fields) -> String {
    describe_as(lock, &if lock.number("holders") > 0 { mode(lock) } else { "no holder".into() })
}

fn describe_as(lock: &Fields, state: &str) -> String {
    let mut lines = vec![format!("{} on {}: {state}", lock.text("key"), lock.text("server"))];
    if lock.number("holders") > 0 {
        lines.push("\nHOLDER\tTOKEN\tAGE\tLEASE LEFT\tSTAGE".to_owned());
    }
    for hold in lock.list("held-by") {
        let [age, left] = ["held-ms", "ttl-ms"].map(|name| time(hold.number(name)));
        let token = hold.number("token").to_string();
        lines.push([hold.text("owner"), token, age, left, hold.text("stage")].join("\t"));
    }
    let waiters = lock.number("waiters");
    if waiters > 0 {
        lines.push("\nWAITER\tPOSITION\tMODE\tWAITED".to_owned());
    }
    for waiter in lock.list("queue") {
        let position = format!("{} of {waiters}", waiter.number("position"));
        let waited = time(waiter.number("waited-ms"));
        lines.push([waiter.text("owner"), position, mode(&waiter), waited].join("\t"));
    }
    table(lines)
}
