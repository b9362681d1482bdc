//! Compares redis-lock with locks in Lua and with native locks, and prints a table for
//! benches/RESULTS.md.
//!
//! Commands are compared by the CPU time of the server's main thread, which other programs on the
//! machine barely affect.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod native;

use clap::Parser;
use redis_lock_bench::requests::{Form, set_nx};
use redis_lock_bench::{
    Command, Connect, Connection, DELETE_IF_OWNER, OWNER, Result, SET_WITH_TOKEN, config, median,
    parts,
};
use redis_lock_testkit::Server;
use std::ops::Range;
use std::time::{Duration, Instant};

const TTL_MS: u128 = 600_000;
/// The number of leases that end together.
const KEYS: u64 = 200_000;
const COMPARED_KEYS: u64 = 50_000;
/// The locks that stay held, so that the server's tables do not grow and shrink all the time.
const HELD: u64 = 1_600;
/// The number of parts of a measurement. Each part measures redis-lock, then the alternative.
const TURNS: u64 = 40;

/// Compares redis-lock with common alternatives.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// Compare one lock with SET NX PX and DELEX or DELIFEQ: CPU time and memory
    #[arg(long)]
    native: bool,
    /// Measure on the first server only
    #[arg(long)]
    quick: bool,
    /// Measure only the rows whose name contains this text, such as pause
    #[arg(long, default_value = "")]
    only: String,
    /// The number of rounds for each comparison
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// The servers
    #[arg(required = true)]
    servers: Vec<String>,
}

/// Whether an operation uses redis-lock or the alternative, such as `SET NX PX`.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Ours,
    Theirs,
}

const ROWS: [(&str, Form); 2] = [
    ("a plain lock / Lua with a token", Form::Plain),
    ("a lock of the packages / Lua with a token", Form::Packages),
];

fn main() -> Result<()> {
    let mut arguments = Arguments::parse();
    if arguments.quick {
        arguments.servers.truncate(1);
    }
    if arguments.native {
        return native::print(&arguments);
    }
    let mut columns = Vec::new();
    for server in &arguments.servers {
        columns.push(column(server, &arguments)?);
    }
    println!();
    for row in 0..columns[0].len() {
        let cells: Vec<&str> = columns.iter().map(|column| column[row].1.as_str()).collect();
        println!("| {} | {} |", columns[0][row].0, cells.join(" | "));
        if row == 0 {
            println!("|---|{}", "---:|".repeat(columns.len()));
        }
    }
    Ok(())
}

/// Measures one server program, and returns the name and the result of each table row.
fn column(program: &str, arguments: &Arguments) -> Result<Vec<(String, String)>> {
    let start = || start(program, &arguments.module);
    let mut rows = vec![(String::new(), start()?.version().to_string())];
    for (name, form) in ROWS {
        let name = format!("server CPU time: {name}");
        if name.contains(&arguments.only) {
            let ratios = (0..arguments.rounds).map(|_| compare(&start()?, &start()?, form));
            rows.push((name, format!("{:.2}", median(ratios.collect::<Result<Vec<_>>>()?))));
        }
    }
    let pause = format!("longest pause while {KEYS} leases / TTLs end, ms");
    if pause.contains(&arguments.only) {
        // Only some rounds include the server's slowest cleanup, which runs ten times per second.
        let longest = |side| -> Result<f64> {
            (0..arguments.rounds).try_fold(0.0, |longest, _| {
                let pause = longest_pause(&start()?, side, Duration::from_secs(2))?;
                Ok(pause.as_secs_f64().max(longest))
            })
        };
        let ours = longest(Side::Ours)?;
        let theirs = longest(Side::Theirs)?;
        rows.push((pause, format!("{:.1} / {:.1}", ours * 1e3, theirs * 1e3)));
    }
    Ok(rows)
}

fn start(program: &str, module: &str) -> Result<Server> {
    // Run all measured servers on the first CPU, because the CPUs can differ in speed.
    Ok(config(program, module)?.with(&["server_cpulist 0"]).start())
}

/// Takes and releases locks on one server. Both sides issue a fencing token.
struct Workload {
    connection: Connection,
    acquire: Command,
    release: Command,
}

impl Workload {
    fn new(server: &Server, form: Form, side: Side) -> Result<Self> {
        let mut connection = server.connect()?;
        let (acquire, release) = match side {
            Side::Ours => (form.acquire(TTL_MS), form.release()),
            Side::Theirs => {
                let set = connection.call(&["SCRIPT", "LOAD", SET_WITH_TOKEN])?;
                let delete = connection.call(&["SCRIPT", "LOAD", DELETE_IF_OWNER])?;
                (
                    format!("EVALSHA {set} 2 lock:# tokens {OWNER} {TTL_MS}"),
                    format!("EVALSHA {delete} 1 lock:# {OWNER}"),
                )
            }
        };
        let acquire = Command::new(&acquire, ":");
        connection.run(std::slice::from_ref(&acquire), KEYS..KEYS + HELD)?;
        Ok(Self { connection, acquire, release: Command::new(&release, ":1") })
    }

    /// Returns the CPU seconds that the server needs for these keys.
    fn run(&mut self, keys: Range<u64>) -> Result<f64> {
        processor_time(&mut self.connection, |connection| {
            connection.take_and_release(&self.acquire, &self.release, keys)
        })
    }
}

/// Returns the CPU time of redis-lock divided by that of Lua. The two servers alternate, because the
/// speed of the machine can change.
fn compare(ours: &Server, theirs: &Server, form: Form) -> Result<f64> {
    let mut ours = Workload::new(ours, form, Side::Ours)?;
    let mut theirs = Workload::new(theirs, form, Side::Theirs)?;
    let mut our_time = 0.0;
    let mut their_time = 0.0;
    for part in parts(0..COMPARED_KEYS, COMPARED_KEYS / TURNS) {
        our_time += ours.run(part.clone())?;
        their_time += theirs.run(part)?;
    }
    Ok(our_time / their_time)
}

/// Returns the CPU time that the server's main thread needs for `work`, in seconds.
fn processor_time(
    connection: &mut Connection,
    work: impl FnOnce(&mut Connection) -> Result<()>,
) -> Result<f64> {
    let seconds = |connection: &mut Connection| -> Result<f64> {
        let user: f64 = connection.info("cpu", "used_cpu_user_main_thread")?.parse()?;
        let system: f64 = connection.info("cpu", "used_cpu_sys_main_thread")?.parse()?;
        Ok(user + system)
    };
    let before = seconds(connection)?;
    work(connection)?;
    Ok(seconds(connection)? - before)
}

/// Makes all leases expire at the same time. Returns the longest latency of a PING while the server
/// removes the expired keys. `ttl` is the lease of the first lock.
fn longest_pause(server: &Server, side: Side, mut ttl: Duration) -> Result<Duration> {
    let mut connection = server.connect()?;
    while !acquire_until(&mut connection, side, Instant::now() + ttl)? {
        connection.call(&["FLUSHALL"])?;
        ttl *= 2;
    }
    let mut longest = Duration::ZERO;
    while connection.call(&["DBSIZE"])? != "0" {
        let start = Instant::now();
        connection.call(&["PING"])?;
        longest = longest.max(start.elapsed());
    }
    Ok(longest)
}

/// Acquires locks whose leases all expire at `end`. Returns false if the machine is too slow to
/// acquire all of them before `end`.
fn acquire_until(connection: &mut Connection, side: Side, end: Instant) -> Result<bool> {
    for first in (0..KEYS).step_by(1000) {
        let ttl_ms = end.saturating_duration_since(Instant::now()).as_millis();
        if ttl_ms == 0 {
            return Ok(false);
        }
        let acquire = match side {
            Side::Ours => Command::new(&Form::Plain.acquire(ttl_ms), ":"),
            Side::Theirs => Command::new(&set_nx(ttl_ms), "+OK"),
        };
        connection.run(&[acquire], first..first + 1000)?;
    }
    Ok(Instant::now() < end)
}
