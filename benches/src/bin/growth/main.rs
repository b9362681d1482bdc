//! Measures what many locks, waiters and queue positions cost.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod held;
mod positions;
mod probe;
mod table;
mod tasks;
mod waiters;

use clap::{Parser, ValueEnum};
use redis_lock_bench::{Result, config};
use redis_lock_testkit::Server;
use table::Table;

/// Measures memory, time and pauses of a server with many locks, waiters and queue positions.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// The tables to print
    #[arg(long, value_delimiter = ',', default_value = "held,waiters,positions")]
    tables: Vec<Topic>,
    /// The numbers of held locks
    #[arg(long, value_delimiter = ',', default_value = "1000000")]
    locks: Vec<u64>,
    /// The numbers of connections that wait with BLOCK
    #[arg(long, value_delimiter = ',', default_value = "10000")]
    waiters: Vec<u64>,
    /// The numbers of owners that wait with QUEUE
    #[arg(long, value_delimiter = ',', default_value = "100000")]
    positions: Vec<u64>,
    /// Each figure is the median of this many rounds; more than a million locks get one round
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The server
    server: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum Topic {
    Held,
    Waiters,
    Positions,
}

impl Arguments {
    /// Starts a server with the module. `settings` are lines of redis.conf.
    fn start(&self, settings: &[&str]) -> Result<Server> {
        // By default, a master waits five seconds for more replicas.
        let config = config(&self.server, &self.module)?.with(&["repl-diskless-sync-delay 0"]);
        Ok(config.with(settings).start())
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    println!("{}\n", arguments.start(&[])?.version());
    arguments.tables.iter().try_for_each(|topic| print(&arguments, *topic))
}

fn print(arguments: &Arguments, topic: Topic) -> Result<()> {
    let rounds = arguments.rounds;
    let mut table = Table::default();
    let title = match topic {
        Topic::Held => {
            for kind in &held::kinds() {
                for &count in &arguments.locks {
                    let rounds = if count > 1_000_000 { 1 } else { rounds };
                    let name = format!("{count} {}", kind.name);
                    table.add(name, rounds, || held::measure(arguments, kind, count))?;
                }
            }
            "held"
        }
        Topic::Waiters => {
            for &count in &arguments.waiters {
                table.add(count, rounds, || waiters::measure(arguments, count))?;
            }
            "connections that wait"
        }
        Topic::Positions => {
            for &count in &arguments.positions {
                table.add(count, rounds, || positions::measure(arguments, count))?;
            }
            "queue positions"
        }
    };
    table.print(title);
    Ok(())
}
