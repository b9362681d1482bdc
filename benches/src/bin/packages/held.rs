//! The table of many held locks, on loopback.

use crate::Arguments;
use crate::package::Package;
use crate::worker::{Task, Worker};
use redis_lock_bench::{Connect, Connection, Result, config, wait};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A package extends each lock once in this time, which is a third of the workers' ttl.
const PERIOD: Duration = Duration::from_secs(10);

/// The extensions come in bursts, as the locks were taken. The measurement begins this long after
/// the first burst, so that it also ends between two bursts.
const PAUSE: Duration = Duration::from_secs(2);

/// The share of the due extensions that must arrive. A measurement can be shorter than the ttl, so
/// a lock without extensions is not yet lost.
const MIN_EXTENSIONS: f64 = 0.9;

struct Cost {
    cpu_percent: f64,
    /// The growth of the resident set's peak, which includes garbage. The JVM sizes its heap by the
    /// machine's memory, and its compiler needs memory too. So its figure is what the process takes
    /// from the system, and can be far more than the objects of a lock.
    kb_per_lock: f64,
}

pub fn print(arguments: &Arguments, packages: &[&Package]) -> Result<()> {
    print!("| package |");
    for count in &arguments.locks {
        print!(" {count} locks: CPU, % of a core | kB for a lock |");
    }
    println!("\n|---|{}", "---:|---:|".repeat(arguments.locks.len()));
    for package in packages {
        let mut cells = Vec::new();
        for &count in &arguments.locks {
            let cost = measure(arguments, package, count);
            let cost =
                cost.map_err(|error| format!("{} with {count} locks: {error}", package.worker))?;
            cells.push(format!("{:.1} | {:.1}", cost.cpu_percent, cost.kb_per_lock));
        }
        println!("| {} | {} |", package.name, cells.join(" | "));
    }
    Ok(())
}

fn measure(arguments: &Arguments, package: &Package, count: u32) -> Result<Cost> {
    let server = config(&arguments.server, &arguments.module)?.start();
    let mut connection = server.connect()?;
    let mut worker = Worker::start(&Task {
        worker: package.worker,
        side: "ours",
        port: server.port(),
        key: "device",
        callers: 1,
        work: Duration::ZERO,
        workload: "held",
    })?;
    // The first lock loads code and opens connections, which is no cost of each lock.
    hold(&mut worker, &mut connection, 1)?;
    let bytes_before = worker.peak_bytes()?;
    hold(&mut worker, &mut connection, count)?;
    // The first period is a warm-up. A slow package spreads its extensions out in that period.
    wait("each lock is extended", || {
        extensions(&mut connection).is_ok_and(|extended| extended >= f64::from(count))
    })?;
    sleep(PAUSE);

    let extensions_before = extensions(&mut connection)?;
    let cpu_before = worker.cpu_seconds()?;
    let start = Instant::now();
    sleep(PERIOD * arguments.periods);
    let cpu_share = (worker.cpu_seconds()? - cpu_before) / start.elapsed().as_secs_f64();
    let extended = extensions(&mut connection)? - extensions_before;
    let bytes = worker.peak_bytes()? - bytes_before;

    hold(&mut worker, &mut connection, count)?;
    let due = f64::from(count) * f64::from(arguments.periods);
    if extended < due * MIN_EXTENSIONS {
        return Err(format!("only {extended} of {due} extensions have arrived").into());
    }
    eprintln!("held {}:{count}: {extended} extensions, {due} due", package.worker);
    Ok(Cost { cpu_percent: cpu_share * 100.0, kb_per_lock: bytes / 1e3 / f64::from(count - 1) })
}

/// Lets the worker take the locks that it has not yet taken. Fails if a lock is lost.
fn hold(worker: &mut Worker, server: &mut Connection, count: u32) -> Result<()> {
    let held = worker.count(f64::from(count), Duration::ZERO)?;
    let keys: u32 = server.call(&["DBSIZE"])?.parse()?;
    if held != count || keys != count {
        return Err(format!("the worker holds {held} locks, and the server has {keys}").into());
    }
    Ok(())
}

/// Returns the number of LOCK.EXTEND that the server has run.
fn extensions(server: &mut Connection) -> Result<f64> {
    let info = server.call(&["INFO", "commandstats"])?.to_lowercase();
    // INFO lists a command only after its first call.
    let Some((_, rest)) = info.split_once("cmdstat_lock.extend:calls=") else { return Ok(0.0) };
    let (calls, _) = rest.split_once(',').ok_or("INFO has an unknown form")?;
    Ok(calls.parse()?)
}
