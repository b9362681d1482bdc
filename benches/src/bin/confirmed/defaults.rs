//! Measures two failovers without confirmed grants. The servers have no setting but `loadmodule`.

use crate::Arguments;
use crate::events::{self, ADVISED_DOWN_AFTER_MS, DEFAULT_LEASE_MS, Row};
use redis_lock_bench::Result;
use redis_lock_testkit::everyday::Event;

const ROWS: [(&str, Event); 2] =
    [("`kill -9` of the master", Event::MasterCrash), ("planned failover", Event::PausedFailover)];

pub fn print(arguments: &Arguments) -> Result<()> {
    let Arguments { server, module, .. } = arguments;
    let config = &redis_lock_bench::config(server, module)?;
    let row = |(name, event): (&str, Event)| -> Row<'_> {
        let site = move || events::watched(config, server, ADVISED_DOWN_AFTER_MS);
        (name.into(), Box::new(move || events::measure(site(), DEFAULT_LEASE_MS, event)))
    };
    events::print_rows(ROWS.map(row).into(), arguments, arguments.jobs)
}
