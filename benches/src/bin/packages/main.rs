//! Compares each package with the lock that it replaces, on loopback and on a network.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod comparison;
mod link;
mod package;
mod team;
mod turns;
mod worker;

use clap::Parser;
use package::PACKAGES;
use redis_lock_bench::Result;

/// Compares each package with the lock that it replaces. benches/packages/build must have run.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// Measure only the languages whose name contains this text, such as go
    #[arg(long, default_value = "")]
    only: String,
    /// The number of rounds. The results are medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The length of each measurement in a round, in milliseconds
    #[arg(long, default_value_t = 800, value_parser = clap::value_parser!(u64).range(1..))]
    milliseconds: u64,
    /// The server
    server: String,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let packages =
        Vec::from_iter(PACKAGES.iter().filter(|it| it.language.contains(&arguments.only)));
    if packages.is_empty() {
        return Err(format!("no language matches '{}'", arguments.only).into());
    }
    turns::print(&arguments, &packages)
}
