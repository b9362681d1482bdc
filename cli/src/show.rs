//! `redis-lock list` and `redis-lock info`

use crate::address::Address;
use crate::failure::Result;
use crate::locks::{self, Fields};
use crate::output::{Output, table, time};
use crate::server::masters;

pub const COLUMNS: [&str; 8] =
    ["KEY", "DB", "MODE", "HOLDERS", "AGE", "WAITERS", "LONGEST WAIT", "OLDEST OWNER"];

/// Returns the cells for a lock of LOCK.LIST.
pub fn row(lock: &Fields) -> [String; 8] {
    let number = |name| lock.number(name).to_string();
    let wait =
        if lock.number("waiters") > 0 { time(lock.number("longest-wait-ms")) } else { "-".into() };
    let (key, age, owner) =
        (lock.text("key"), time(lock.number("held-ms")), lock.text("oldest-owner"));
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
    let (mut servers, mut lines) = (masters(address)?, Vec::new());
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
        if let Some(lock) = locks::read(&mut server, key, None)? {
            out.print(&describe(&lock), &lock.json())?;
        }
    }
    Ok(())
}

/// Describes a reply of LOCK.INFO.
pub fn describe(lock: &Fields) -> String {
    let mut lines =
        vec![format!("{} on {}: {}", lock.text("key"), lock.text("server"), mode(lock))];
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
