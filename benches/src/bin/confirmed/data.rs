//! Measures two failovers and a restart in a group that also stores other data.

use crate::Arguments;
use crate::events::{self, ADVISED_DOWN_AFTER_MS, Event, Row};
use crate::site::{self, Site};
use redis_lock_bench::Result;
use redis_lock_testkit::Config;
use std::process::Command;

/// The default lease of the packages.
const LEASE_MS: u64 = 30_000;

const VALUE_BYTES: u64 = 1_000;

/// DEBUG POPULATE fills values with zeros, which compression would shrink to almost nothing.
const SETTINGS: [&str; 2] = ["enable-debug-command local", "rdbcompression no"];

const EVENTS: [(&str, Event); 3] = [
    ("plain failover: `SENTINEL FAILOVER`", events::plain_failover),
    ("planned failover, with paused writes", planned_failover),
    ("clean restart of the master", |site| events::restart(site, 0)),
];

pub fn print(arguments: &Arguments) -> Result<()> {
    let Arguments { server, module, .. } = arguments;
    let config = &site::config(server, module, &events::SETTINGS)?.with(&SETTINGS);
    let row = |(name, event): (&str, Event)| -> Row<'_> {
        let run = move || events::measure(filled(config, arguments)?, LEASE_MS, event);
        (name.into(), Box::new(run))
    };
    // One synchronization is enough to keep the machine busy.
    events::print_rows(EVENTS.map(row).into(), arguments, 1)
}

/// Starts a group whose servers have the same other data, in memory and in their AOF.
fn filled(config: &Config, arguments: &Arguments) -> Result<Site> {
    let mut site = Site::form(config)?;
    let keys = arguments.megabytes * 1_000_000 / VALUE_BYTES;
    for server in 0..3 {
        site.await_aof(server)?;
        // This command is not replicated, and much faster than writing through the master.
        site.call(server, &format!("DEBUG POPULATE {keys} other {VALUE_BYTES}"))?;
        site.call(server, "BGREWRITEAOF")?;
    }
    (0..3).try_for_each(|server| site.await_aof(server))?;
    site.start_sentinels(&arguments.server, ADVISED_DOWN_AFTER_MS);
    Ok(site)
}

/// Runs the script of docs/FAILOVER.md.
fn planned_failover(site: &mut Site) -> Result<()> {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/FAILOVER.md"))?;
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let script = blocks.find(|it| it.contains("CLIENT PAUSE")).ok_or("the page has no script")?;
    let address = format!("-p {}", site.sentinels[0].port());
    let script = script.replace("-h redis-1 -p 26379", &address);
    events::await_sentinel(site)?;
    let errors = Command::new("bash").args(["-c", &script]).output()?.stderr;
    if !errors.is_empty() {
        return Err(String::from_utf8_lossy(&errors).into());
    }
    events::await_successor(site)
}
