//! Compares each package with the lock that it replaces, and measures it in a busy service.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod comparison;
mod confirmed;
mod held;
mod link;
mod package;
mod rates;
mod service;
mod site;
mod team;
mod turns;
mod worker;

use clap::{Parser, ValueEnum};
use package::PACKAGES;
use redis_lock_bench::Result;

/// Compares each package with the lock that it replaces. benches/packages/build must have run.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// The tables to print
    #[arg(long, value_delimiter = ',', default_value = "jobs,turns,free,crowd,confirmed,held")]
    tables: Vec<Topic>,
    /// Measure only the languages whose name contains this text, such as go
    #[arg(long, default_value = "")]
    only: String,
    /// jobs, turns, free, crowd: the number of replicas, on loopback
    #[arg(long, default_value_t = 0)]
    replicas: usize,
    /// jobs, turns, crowd: multiplies the number of callers
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=20))]
    scale: u32,
    /// jobs, turns, free, crowd: the number of rounds. The results are medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// turns, free: the length of each measurement in a round, in milliseconds
    #[arg(long, default_value_t = 800, value_parser = clap::value_parser!(u64).range(1..))]
    milliseconds: u64,
    /// jobs, crowd: the length of each measurement in a round, in milliseconds
    #[arg(long, default_value_t = 1_200, value_parser = clap::value_parser!(u64).range(1..))]
    crowd_milliseconds: u64,
    /// confirmed: the number of rounds with 200 callers. The results are medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    confirmed_rounds: u32,
    /// confirmed: the length of a round, in milliseconds. A backlog of releases grows with it.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u64).range(1..))]
    confirmed_milliseconds: u64,
    /// held: the numbers of locks
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    #[arg(value_parser = clap::value_parser!(u32).range(2..))]
    locks: Vec<u32>,
    /// held: the length of a measurement, in extension periods of 10 seconds
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    periods: u32,
    /// The server
    server: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Topic {
    /// 16 callers that lock, read, write and unlock, beside the peers
    Jobs,
    /// One busy lock, beside the peers
    Turns,
    /// One free lock, beside the peers: with empty holds, and with a command in each
    Free,
    /// 200 callers whose locks have different keys, beside the peers
    Crowd,
    /// Such callers with confirmed grants
    Confirmed,
    /// The CPU time and the memory of many held locks
    Held,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let packages =
        Vec::from_iter(PACKAGES.iter().filter(|it| it.language.contains(&arguments.only)));
    if packages.is_empty() {
        return Err(format!("no language matches '{}'", arguments.only).into());
    }
    for (number, topic) in arguments.tables.iter().enumerate() {
        if number > 0 {
            println!();
        }
        let packages =
            Vec::from_iter(packages.iter().copied().filter(|it| it.tables.contains(topic)));
        match topic {
            Topic::Jobs => rates::print(&arguments, &packages, &rates::JOBS)?,
            Topic::Turns => turns::print(&arguments, &packages)?,
            Topic::Free => turns::print_free(&arguments, &packages)?,
            Topic::Crowd => rates::print(&arguments, &packages, &rates::CROWDS)?,
            Topic::Confirmed => confirmed::print(&arguments, &packages)?,
            Topic::Held => held::print(&arguments, &packages)?,
        }
    }
    Ok(())
}
