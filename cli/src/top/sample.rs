//! Asks the servers for what `top` shows.

use crate::address::Address;
use crate::clock::now;
use crate::failure::Result;
use crate::forgotten;
use crate::locks::{self, Fields};
use crate::server::masters;
use crate::show::standstill::Standstill;
use crate::stats::{families, period};
use std::cmp::Reverse;
use std::time::Duration;

const MAX_ROWS: usize = 500;

/// The columns by which the locks can be sorted, and their fields in LOCK.LIST.
pub const ORDERS: [(&str, &str); 4] = [
    ("LONGEST WAIT", "longest-wait-ms"),
    ("WAITERS", "waiters"),
    ("AGE", "held-ms"),
    ("HOLDERS", "holders"),
];

/// Where a lock is stored.
#[derive(Clone, PartialEq)]
pub struct Place {
    server: Vec<u8>,
    db: i64,
    key: Vec<u8>,
}

pub fn place(lock: &Fields) -> Place {
    Place { server: lock.bytes("server"), db: lock.number("db"), key: lock.bytes("key") }
}

#[derive(Clone, Default, PartialEq)]
pub struct Query {
    /// An index into [`ORDERS`].
    pub order: usize,
    pub filter: String,
    pub open: Option<Place>,
    /// Whether the table of `stats` takes the place of the locks.
    pub shows_stats: bool,
}

impl Query {
    pub fn pattern(&self) -> String {
        if self.filter.is_empty() { "*".to_owned() } else { format!("*{}*", self.filter) }
    }
}

#[derive(Default)]
pub struct Sample {
    pub held: u64,
    pub forgotten: u64,
    pub waiters: u64,
    pub grants_per_s: Option<u64>,
    pub locks: Vec<Fields>,
    pub opened: Option<Fields>,
    /// `None` if the query has not asked for them.
    pub families: Option<Vec<Fields>>,
    /// The sentences that say which time `families` cover.
    pub periods: Vec<String>,
    /// The name and the state of each master.
    pub servers: Vec<(String, Standstill)>,
}

pub struct Sampler {
    address: Address,
    /// The time of the last sample, and the number of grants until then.
    last: Option<(Duration, u64)>,
}

impl Sampler {
    pub fn new(address: Address) -> Self {
        Self { address, last: None }
    }

    /// Looks for the masters each time, so that `top` follows a failover.
    pub fn take(&mut self, query: &Query) -> Result<Sample> {
        let mut sample = Sample::default();
        let mut grants = 0;
        let time = now();
        let keep_first = |locks: &mut Vec<Fields>| {
            locks.sort_by_cached_key(|lock| {
                (Reverse(lock.number(ORDERS[query.order].1)), lock.bytes("key"))
            });
            locks.truncate(MAX_ROWS);
        };
        let mut servers = masters(&self.address)?;
        if query.shows_stats {
            sample.families =
                Some(families::read(&mut servers, &self.address.kind, &query.pattern())?);
            sample.periods = period::sentences(&mut servers);
        }
        for mut server in servers {
            let info = server.info("redislock")?;
            let count = |name| info.get::<u64>(&format!("redislock_{name}")).unwrap_or_default();
            sample.servers.push((server.name.clone(), Standstill::read(&info)));
            sample.held += count("locks");
            sample.forgotten += forgotten::in_info(&info);
            sample.waiters += count("waiters") + count("queued");
            grants += count("grants_at_once") + count("grants_after_wait");
            if query.shows_stats {
                continue;
            }
            locks::scan(&mut server, query.pattern(), false, |lock| {
                sample.locks.push(lock);
                if sample.locks.len() == 10 * MAX_ROWS {
                    keep_first(&mut sample.locks);
                }
                Ok(())
            })?;
            if let Some(open) = &query.open
                && open.server == server.name.as_bytes()
            {
                server.select(open.db)?;
                sample.opened = locks::read(&mut server, &open.key, None)?;
            }
        }
        keep_first(&mut sample.locks);
        sample.grants_per_s = self.last.replace((time, grants)).map(|(then, before)| {
            (grants.saturating_sub(before) as f64 / (time - then).as_secs_f64()).round() as u64
        });
        Ok(sample)
    }
}
