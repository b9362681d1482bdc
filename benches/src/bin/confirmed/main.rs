//! Measures the setting `redislock.confirm-grants` with one master and two replicas, beside `WAIT`
//! and etcd.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod data;
mod defaults;
mod etcd;
mod events;
mod notes;
mod operator;
mod pauses;
mod planned;
mod site;
mod speed;

use clap::{Parser, ValueEnum};
use redis_lock_bench::Result;

/// The milliseconds from a request for a lock until the client had the lock, and until it had
/// released the lock.
type Turn = [f64; 2];

/// Measures the speed of confirmed grants, the harm of everyday events, and the cost of many notes.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// The tables to print
    #[arg(long, value_delimiter = ',', default_value = "speed,events,notes")]
    tables: Vec<Topic>,
    /// The program etcd. If it does not exist, micromamba downloads it.
    #[arg(long, default_value = "target/conda/etcd/bin/etcd")]
    etcd: String,
    /// speed: the numbers of clients
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
    clients: Vec<usize>,
    /// speed: the number of rounds. The results are medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// speed: the length of each measurement in a round, in milliseconds
    #[arg(long, default_value_t = 800)]
    milliseconds: u64,
    /// events, data, defaults: only those whose names contain this text
    #[arg(long, default_value = "")]
    event: String,
    /// events, data, planned, defaults: how often each one happens, each time to new servers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    repeats: u32,
    /// events, defaults: how many happen at the same time. Their servers are almost idle.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    jobs: u32,
    /// notes: the number of held locks
    #[arg(long, default_value_t = 1_000_000)]
    locks: u64,
    /// data: the size of the other data
    #[arg(long, default_value_t = 1_000)]
    megabytes: u64,
    /// The server
    server: String,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Topic {
    /// Grants per second
    Speed,
    /// The time without new locks, the blocked keys and the lost holders in everyday events
    Events,
    /// A master that needs the notes of many locks
    Notes,
    /// Two failovers and a restart beside other data
    Data,
    /// The pause of `redis-lock failover`
    Planned,
    /// A crash and a planned failover without confirmed grants
    Defaults,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let needs_etcd = arguments.tables.iter().any(|it| matches!(it, Topic::Speed | Topic::Events));
    let etcd = needs_etcd.then(|| etcd::prepare(&arguments.etcd)).and_then(|version| {
        version.inspect_err(|error| println!("The tables leave out etcd: {error}\n")).ok()
    });
    for topic in &arguments.tables {
        match topic {
            Topic::Speed => speed::print(&arguments, etcd.as_deref())?,
            Topic::Events => events::print(&arguments, etcd.as_deref())?,
            Topic::Notes => notes::print(&arguments)?,
            Topic::Data => data::print(&arguments)?,
            Topic::Planned => planned::print(&arguments)?,
            Topic::Defaults => defaults::print(&arguments)?,
        }
        println!();
    }
    Ok(())
}

/// Returns the median for 50, and the largest value for 100.
fn percentile(percent: usize, values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) * percent / 100]
}
