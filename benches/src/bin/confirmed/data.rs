//! Measures two failovers and a restart in a group that also stores other data.

use crate::Arguments;
use crate::events::{self, ADVISED_DOWN_AFTER_MS, DEFAULT_LEASE_MS, Row};
use crate::site::{self, Site};
use redis_lock_bench::Result;
use redis_lock_testkit::Config;
use redis_lock_testkit::everyday::Event;

const VALUE_BYTES: u64 = 1_000;

/// DEBUG POPULATE fills values with zeros, which compression would shrink to almost nothing.
const SETTINGS: [&str; 2] = ["enable-debug-command local", "rdbcompression no"];

const ROWS: [(&str, Event); 3] = [
    ("plain failover: `SENTINEL FAILOVER`", Event::SentinelFailover),
    ("planned failover, with paused writes", Event::PausedFailover),
    ("clean restart of the master", Event::MasterRestart),
];

pub fn print(arguments: &Arguments) -> Result<()> {
    let Arguments { server, module, .. } = arguments;
    let config = &site::config(server, module, &events::SETTINGS)?.with(&SETTINGS);
    let row = |(name, event): (&str, Event)| -> Row<'_> {
        let run = move || events::measure(filled(config, arguments)?, DEFAULT_LEASE_MS, event);
        (name.into(), Box::new(run))
    };
    // One synchronization is enough to keep the machine busy.
    events::print_rows(ROWS.map(row).into(), arguments, 1)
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
