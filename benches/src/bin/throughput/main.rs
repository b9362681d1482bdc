//! Compares redis-lock with alternatives such as `SET NX PX` and `BLPOP`, and prints a table for
//! benches/RESULTS.md.
//!
//! Commands are compared by the CPU time of the server's main thread, which other programs on the
//! machine barely affect. Hand-overs are compared by elapsed time. Each measurement starts two new
//! servers: one for redis-lock, and one for an alternative such as `BLPOP`. The table shows the
//! median ratio.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod native;

use clap::Parser;
use redis_lock_bench::requests::{
    Form, GUARDED_SET, UNGUARDED_SET, native_extend, native_release, set_nx,
};
use redis_lock_bench::{
    Command, Connect, Connection, DELETE_IF_OWNER, OWNER, Result, SET_WITH_TOKEN, config, parts,
    with_replicas,
};
use redis_lock_testkit::{Group, Server};
use std::ops::Range;
use std::time::{Duration, Instant};

const TTL_MS: u128 = 600_000;
const KEYS: u64 = 200_000;
/// With an eighth of a million keys, the server's hash tables are as full as with a million keys.
const KEYS_IN_MEMORY: u64 = 125_000;
/// The locks that stay held, so that the server's tables do not grow and shrink all the time.
const HELD: u64 = 1_600;
/// An owner that is as long as [`OWNER`], and holds no lock.
const OTHER_OWNER: &str = "6ba7b810-9dad-11d1-80b4-#";
const WAITING_CLIENTS: u64 = 50;
const HAND_OVERS: u64 = 20_000;
/// The number of parts of a measurement. Each part measures redis-lock, then the alternative.
const TURNS: u64 = 40;

/// Compares redis-lock with common alternatives.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// Compare one lock with SET NX PX and DELEX or DELIFEQ: CPU time, instructions and memory
    #[arg(long)]
    native: bool,
    /// The folder for callgrind's output; `callgrind_annotate --threshold=100 FILE` shows the
    /// instructions per function
    #[arg(long, default_value = "target/callgrind", requires = "native")]
    folder: String,
    /// Measure on the first server only
    #[arg(long)]
    quick: bool,
    /// Measure only the rows whose name contains this text, such as BLPOP
    #[arg(long, default_value = "")]
    only: String,
    /// The number of rounds for each comparison
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// The servers
    #[arg(required = true)]
    servers: Vec<String>,
}

/// The configuration of the server.
#[derive(Clone, Copy, PartialEq)]
enum Setting {
    Default,
    Aof,
    Replica,
}

/// Whether an operation uses redis-lock or the alternative, such as `SET NX PX`.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Ours,
    Theirs,
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Acquire,
    FailedTry,
    Release,
    NativeRelease,
    NativeExtend,
    Guard,
    AcquireAndRelease,
    HandOver,
}

const SETTINGS: [(&str, Setting); 3] = [
    ("default settings", Setting::Default),
    ("AOF everysec", Setting::Aof),
    ("one replica", Setting::Replica),
];

/// The name of a table row, its operation, and the form of our requests.
type Row = (&'static str, Operation, Form);

const ROWS: [Row; 5] = [
    ("ACQUIRE / `SET NX PX`", Operation::Acquire, Form::Plain),
    ("ACQUIRE of a held lock / `SET NX PX`", Operation::FailedTry, Form::Plain),
    ("RELEASE / compare and delete in Lua", Operation::Release, Form::Plain),
    (
        "ACQUIRE and RELEASE / the same in Lua, with a token",
        Operation::AcquireAndRelease,
        Form::Plain,
    ),
    ("hand-over to a waiting client / `BLPOP`", Operation::HandOver, Form::Plain),
];

/// The rows that are measured with the default settings only.
const MORE_ROWS: [Row; 8] = [
    ("RELEASE / `DELEX` or `DELIFEQ`", Operation::NativeRelease, Form::Plain),
    ("EXTEND / `SET IFEQ PX`", Operation::NativeExtend, Form::Plain),
    ("ACQUIRE of the packages / `SET NX PX`", Operation::Acquire, Form::Packages),
    ("RELEASE of the packages / compare and delete in Lua", Operation::Release, Form::Packages),
    ("RELEASE of the packages / `DELEX` or `DELIFEQ`", Operation::NativeRelease, Form::Packages),
    ("EXTEND of the packages / `SET IFEQ PX`", Operation::NativeExtend, Form::Packages),
    ("GUARD of the packages with SET / `SET`", Operation::Guard, Form::Packages),
    (
        "ACQUIRE and RELEASE of the packages / the same in Lua, with a token",
        Operation::AcquireAndRelease,
        Form::Packages,
    ),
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
    let start = |setting| start(program, &arguments.module, setting);
    let version = start(Setting::Default)?.servers[0].version().to_string();
    let has_native = native_release(&mut start(Setting::Default)?.servers[0].connect()?).is_some();
    eprintln!("{version}");
    let mut rows = vec![("redis-lock / the alternative".to_owned(), version)];
    for (setting_name, setting) in SETTINGS {
        let more: &[Row] = if setting == Setting::Default { &MORE_ROWS } else { &[] };
        for &(operation_name, operation, form) in ROWS.iter().chain(more) {
            let name = format!("{operation_name}, {setting_name}");
            if !name.contains(&arguments.only) {
                continue;
            }
            if !has_native
                && matches!(operation, Operation::NativeRelease | Operation::NativeExtend)
            {
                rows.push((name, String::new()));
                continue;
            }
            let mut ratios = Vec::new();
            for _ in 0..arguments.rounds {
                let ratio = compare(
                    &start(setting)?.servers[0],
                    &start(setting)?.servers[0],
                    operation,
                    form,
                )?;
                eprintln!("  {name}: {ratio:.2}");
                ratios.push(ratio);
            }
            rows.push((name, format!("{:.2}", median(ratios))));
        }
    }
    for (lock, form) in [("lock", Form::Plain), ("lock of the packages", Form::Packages)] {
        let memory = format!("memory per {lock} / per string with a TTL");
        if memory.contains(&arguments.only) {
            let bytes = |side| {
                bytes_per_lock(&start(Setting::Default)?.servers[0], &acquire(side, form, TTL_MS))
            };
            let ours = bytes(Side::Ours)?;
            let theirs = bytes(Side::Theirs)?;
            let ratio = ours as f64 / theirs as f64;
            rows.push((memory, format!("{ratio:.2} ({ours} B / {theirs} B)")));
        }
    }
    let pause = format!("longest pause while {KEYS} leases / TTLs end");
    if pause.contains(&arguments.only) {
        // Only some rounds include the server's slowest cleanup, which runs ten times per second.
        let longest = |side| -> Result<f64> {
            (0..arguments.rounds).try_fold(0.0, |longest, _| {
                let pause = longest_pause(
                    &start(Setting::Default)?.servers[0],
                    side,
                    Duration::from_secs(5),
                )?;
                Ok(pause.as_secs_f64().max(longest))
            })
        };
        let ours = longest(Side::Ours)?;
        let theirs = longest(Side::Theirs)?;
        rows.push((pause, format!("{:.1} ms / {:.1} ms", ours * 1e3, theirs * 1e3)));
    }
    Ok(rows)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Starts a server that loads redis-lock, and also a replica for [`Setting::Replica`].
fn start(program: &str, module: &str, setting: Setting) -> Result<Group> {
    let settings: &[&str] = match setting {
        Setting::Aof => &["appendonly yes", "auto-aof-rewrite-percentage 0"],
        Setting::Default | Setting::Replica => &["repl-diskless-sync-delay 0"],
    };
    let config = config(program, module)?;
    // Run all measured servers on the first CPU, because the CPUs can differ in speed.
    let master = config.clone().with(&["server_cpulist 0"]).with(settings).start();
    Ok(with_replicas(master, &config, usize::from(setting == Setting::Replica)))
}

fn acquire(side: Side, form: Form, ttl_ms: u128) -> Command {
    match side {
        Side::Ours => Command::new(&form.acquire(ttl_ms), ":"),
        Side::Theirs => Command::new(&set_nx(ttl_ms), "+OK"),
    }
}

fn release(connection: &mut Connection, side: Side, form: Form) -> Result<Command> {
    let text = match side {
        Side::Ours => form.release(),
        Side::Theirs => {
            let script = connection.call(&["SCRIPT", "LOAD", DELETE_IF_OWNER])?;
            format!("EVALSHA {script} 1 lock:# {OWNER}")
        }
    };
    Ok(Command::new(&text, ":1"))
}

/// The operations that a benchmark runs on one server.
enum Workload {
    /// Runs these commands on each key.
    Commands(Connection, Vec<Command>),
    /// Runs one command on each held lock. Each key has its own command, because it has its own token.
    OnHeld(Connection, Vec<Command>),
    /// Takes locks, and releases them when their tokens have arrived.
    Pairs { connection: Connection, acquire: Command, release: Command },
    /// Passes a lock from client to client, or passes the only element of a list with `BLPOP`.
    HandOvers { clients: Vec<Connection>, take: Command, pass_on: Command },
}

impl Workload {
    fn new(server: &Server, operation: Operation, form: Form, side: Side) -> Result<Self> {
        let mut connection = server.connect()?;
        let acquire = acquire(side, form, TTL_MS);
        let on_held = match (operation, side) {
            (Operation::Acquire, _) => return Ok(Self::Commands(connection, vec![acquire])),
            (Operation::AcquireAndRelease, _) => return Self::pairs(connection, form, side),
            (Operation::HandOver, _) => return Self::hand_overs(server, side),
            (Operation::FailedTry, Side::Ours) => {
                Command::new(&format!("LOCK.ACQUIRE lock:# {OTHER_OWNER} {TTL_MS}"), "$-1")
            }
            (Operation::FailedTry, Side::Theirs) => {
                Command::new(&format!("SET lock:# {OTHER_OWNER} NX PX {TTL_MS}"), "$-1")
            }
            (Operation::Release, _) | (Operation::NativeRelease, Side::Ours) => {
                release(&mut connection, side, form)?
            }
            (Operation::NativeRelease, Side::Theirs) => {
                let release = native_release(&mut connection).ok_or("no DELEX or DELIFEQ")?;
                Command::new(&release, ":1")
            }
            (Operation::NativeExtend, Side::Ours) => Command::new(&form.extend(TTL_MS), ":1"),
            (Operation::NativeExtend, Side::Theirs) => Command::new(&native_extend(TTL_MS), "+OK"),
            (Operation::Guard, Side::Ours) => Command::new(GUARDED_SET, "+OK"),
            (Operation::Guard, Side::Theirs) => Command::new(UNGUARDED_SET, "+OK"),
        };
        let commands = connection.take(&acquire, &on_held, 0..KEYS)?;
        Ok(Self::OnHeld(connection, commands))
    }

    /// Takes and releases each lock. Both redis-lock and the alternative issue a fencing token.
    fn pairs(mut connection: Connection, form: Form, side: Side) -> Result<Self> {
        let release = release(&mut connection, side, form)?;
        let acquire = match side {
            Side::Ours => acquire(side, form, TTL_MS),
            Side::Theirs => {
                let script = connection.call(&["SCRIPT", "LOAD", SET_WITH_TOKEN])?;
                Command::new(&format!("EVALSHA {script} 2 lock:# tokens {OWNER} {TTL_MS}"), ":")
            }
        };
        if form == Form::Plain {
            return Ok(Self::Commands(connection, vec![acquire, release]));
        }
        connection.run(std::slice::from_ref(&acquire), KEYS..KEYS + HELD)?;
        Ok(Self::Pairs { connection, acquire, release })
    }

    /// Connects the clients, and adds them to the wait queue one by one.
    fn hand_overs(server: &Server, side: Side) -> Result<Self> {
        let mut observer = server.connect()?;
        let (take, pass_on) = match side {
            Side::Ours => (
                Command::new(&format!("LOCK.ACQUIRE lock {OWNER} 600000 BLOCK 0"), ":"),
                Command::new(&format!("LOCK.RELEASE lock {OWNER}"), ":1"),
            ),
            Side::Theirs => {
                observer.call(&["RPUSH", "list", "x"])?;
                (Command::new("BLPOP list 0", "*2"), Command::new("RPUSH list x", ":1"))
            }
        };
        let mut clients = Vec::new();
        for number in 0..WAITING_CLIENTS {
            let mut client = server.connect()?;
            client.send(std::slice::from_ref(&take), number..number + 1)?;
            // Wait for each client, so that all clients join the wait queue in order.
            while observer.info("clients", "blocked_clients")? != number.to_string() {}
            clients.push(client);
        }
        Ok(Self::HandOvers { clients, take, pass_on })
    }

    /// Runs a range of the operations. For hand-overs, returns the elapsed seconds. For commands,
    /// returns the CPU seconds that the server used.
    fn run(&mut self, part: Range<u64>) -> Result<f64> {
        match self {
            Self::Commands(connection, commands) => {
                processor_time(connection, |connection| connection.run(commands, part))
            }
            Self::OnHeld(connection, commands) => processor_time(connection, |connection| {
                connection.run_each(&commands[part.start as usize..part.end as usize])
            }),
            Self::Pairs { connection, acquire, release } => {
                processor_time(connection, |connection| {
                    connection.take_and_release(acquire, release, part)
                })
            }
            Self::HandOvers { clients, take, pass_on } => {
                let start = Instant::now();
                for turn in part {
                    let client = &mut clients[(turn % WAITING_CLIENTS) as usize];
                    client.receive(take)?;
                    client.send(std::slice::from_ref(pass_on), turn..turn + 1)?;
                    client.receive(pass_on)?;
                    let next = turn + WAITING_CLIENTS;
                    client.send(std::slice::from_ref(take), next..next + 1)?;
                }
                Ok(start.elapsed().as_secs_f64())
            }
        }
    }
}

/// Returns how many times faster redis-lock is than the alternative. Each measurement alternates
/// between the two servers, because the speed of the machine can change.
fn compare(ours: &Server, theirs: &Server, operation: Operation, form: Form) -> Result<f64> {
    let mut ours = Workload::new(ours, operation, form, Side::Ours)?;
    let mut theirs = Workload::new(theirs, operation, form, Side::Theirs)?;
    let count = if operation == Operation::HandOver { HAND_OVERS } else { KEYS };
    let mut our_time = 0.0;
    let mut their_time = 0.0;
    for part in parts(0..count, count / TURNS) {
        our_time += ours.run(part.clone())?;
        their_time += theirs.run(part)?;
    }
    Ok(their_time / our_time)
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

fn bytes_per_lock(server: &Server, acquire: &Command) -> Result<u64> {
    let mut connection = server.connect()?;
    let before: u64 = connection.info("memory", "used_memory")?.parse()?;
    connection.run(std::slice::from_ref(acquire), 0..KEYS_IN_MEMORY)?;
    let after: u64 = connection.info("memory", "used_memory")?.parse()?;
    Ok((after - before) / KEYS_IN_MEMORY)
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
        connection.run(&[acquire(side, Form::Plain, ttl_ms)], first..first + 1000)?;
    }
    Ok(Instant::now() < end)
}
