//! Compares one lock, taken and released, with `SET NX PX` and the server's own release: `DELEX` or
//! `DELIFEQ`.

use crate::{Arguments, HELD, TTL_MS, processor_time, start};
use redis_lock_bench::requests::{Form, native_release, set_nx};
use redis_lock_bench::{Command, Connect, Connection, OWNER, PIPELINE, Result, median, parts};
use redis_lock_testkit::Server;

/// The number of parts of a round. Each part measures all ways.
const TURNS: u64 = 20;
const KEYS_IN_TURN: u64 = 8 * PIPELINE;
const SINGLE_KEYS_IN_TURN: u64 = 2 * PIPELINE;
/// With an eighth of a million keys, the server's hash tables are as full as with a million keys.
const KEYS_IN_MEMORY: u64 = 125_000;
/// A template for owner names of 51 bytes, as a package builds them in a pod of Kubernetes.
const OWNER_IN_POD: &str = "checkout-7d9c5b8f6d-x2k4q:1:worker:7c1e#";
/// A template for keys of 47 bytes, which contain a UUID.
const LONG_KEY: &str = "lock:order:9b1deb4d-3b7d-4bad-9bdd-#";

/// A way to take and release a lock.
struct Way {
    acquire: Command,
    release: Command,
}

impl Way {
    fn run(&self, connection: &mut Connection, count: u64) -> Result<()> {
        connection.take_and_release(&self.acquire, &self.release, 0..count)
    }

    fn run_singly(&self, connection: &mut Connection, count: u64) -> Result<()> {
        connection.take_and_release_singly(&self.acquire, &self.release, 0..count)
    }
}

/// Takes and releases a number of locks.
type Run = fn(&Way, &mut Connection, u64) -> Result<()>;

/// Returns the ways, with the native one first.
fn ways(native_release: &str) -> [Way; 3] {
    let way = |acquire: &str, reply, release: &str| Way {
        acquire: Command::new(acquire, reply),
        release: Command::new(release, ":1"),
    };
    let plain = Form::Plain;
    let packages = Form::Packages;
    [
        way(&set_nx(TTL_MS), "+OK", native_release),
        way(&plain.acquire(TTL_MS), ":", &plain.release()),
        way(&packages.acquire(TTL_MS), ":", &packages.release()),
    ]
}

/// Returns the requests of the same ways, with the names of a service in a pod. The native lock
/// keeps its UUID, because that is what its users store.
fn acquires_in_pod() -> [Command; 3] {
    let command =
        |template: String, reply| Command::new(&template.replace("lock:#", LONG_KEY), reply);
    let ours = |form: Form| command(form.acquire(TTL_MS).replace(OWNER, OWNER_IN_POD), ":");
    [command(set_nx(TTL_MS), "+OK"), ours(Form::Plain), ours(Form::Packages)]
}

pub fn print(arguments: &Arguments) -> Result<()> {
    let mut rows = Vec::new();
    for program in &arguments.servers {
        rows.extend(measure(program, arguments)?);
    }
    if rows.is_empty() {
        return Err("no server has DELEX or DELIFEQ, or no row matches --only".into());
    }
    println!("\n| server | one lock | native | plain | as the packages send it |");
    println!("|---|---|---:|---:|---:|");
    println!("{}", rows.join("\n"));
    Ok(())
}

/// Returns the table rows of one server program, or none if it has no native release.
fn measure(program: &str, arguments: &Arguments) -> Result<Vec<String>> {
    let start = || start(program, &arguments.module);
    let server = start()?;
    let version = server.version().to_string();
    let Some(release) = native_release(&mut server.connect()?) else {
        eprintln!("{version} has neither DELEX nor DELIFEQ");
        return Ok(Vec::new());
    };
    drop(server);
    eprintln!("{version}");
    let ways = ways(&release);
    let mut rows = Vec::new();
    let mut add = |name: &str, unit: &str, measure: &dyn Fn() -> Result<Vec<Vec<f64>>>| {
        if name.contains(&arguments.only) {
            rows.push(format!("| {version} | {name} | {} |", cells(&measure()?, unit)));
        }
        Result::<()>::Ok(())
    };
    add("server CPU time, no pipeline", " ns", &|| {
        let round = |_| nanoseconds(&start()?, &ways, Way::run_singly, SINGLE_KEYS_IN_TURN);
        (0..arguments.rounds).map(round).collect()
    })?;
    add("server CPU time, in a pipeline", " ns", &|| {
        let round = |_| nanoseconds(&start()?, &ways, Way::run, KEYS_IN_TURN);
        (0..arguments.rounds).map(round).collect()
    })?;
    let memory = |acquires: [&Command; 3]| {
        let bytes = |acquire| Ok(bytes_per_lock(&start()?, acquire)? as f64);
        Ok(vec![acquires.into_iter().map(bytes).collect::<Result<_>>()?])
    };
    add("memory of a held lock", " B", &|| memory(ways.each_ref().map(|way| &way.acquire)))?;
    add("memory, with the names of a pod", " B", &|| memory(acquires_in_pod().each_ref()))?;
    Ok(rows)
}

/// Returns the cells of one table row. Each round has one measurement for each `Way`, and the first
/// is that of `SET NX PX`. The first cell is the median of those first measurements. For each other
/// `Way`, the cell is the median of its ratios to `SET NX PX` in the same round.
fn cells(rounds: &[Vec<f64>], unit: &str) -> String {
    let native = median(rounds.iter().map(|round| round[0]));
    let mut cells = vec![format!("{native:.0}{unit}")];
    for way in 1..rounds[0].len() {
        let ratio = median(rounds.iter().map(|round| round[way] / round[0]));
        cells.push(format!("{ratio:.2}"));
    }
    cells.join(" | ")
}

/// Takes the locks that stay held, and lets the server's tables grow to their final size.
fn prepare(server: &Server, ways: &[Way]) -> Result<Connection> {
    let mut connection = server.connect()?;
    let first = KEYS_IN_TURN;
    for (way, keys) in ways.iter().zip(parts(first..first + HELD, HELD / ways.len() as u64)) {
        connection.run(std::slice::from_ref(&way.acquire), keys)?;
    }
    ways.iter().try_for_each(|way| way.run(&mut connection, 4 * PIPELINE))?;
    Ok(connection)
}

/// Returns, for each `Way`, the server's CPU time to take and release one lock. The speed of the
/// machine can change during a round. So the measurements alternate `TURNS` times on one server,
/// which spreads such a change over all `ways`.
fn nanoseconds(server: &Server, ways: &[Way], run: Run, keys: u64) -> Result<Vec<f64>> {
    let mut connection = prepare(server, ways)?;
    // For two seconds after a start, tokens are ahead of the clock, and each token costs a cache
    // miss.
    std::thread::sleep(std::time::Duration::from_secs(2));
    let mut times = vec![0.0; ways.len()];
    for _ in 0..TURNS {
        for (way, time) in ways.iter().zip(&mut times) {
            let work = |connection: &mut Connection| run(way, connection, keys);
            let seconds = processor_time(&mut connection, work)?;
            *time += seconds * 1e9 / (TURNS * keys) as f64;
        }
    }
    eprintln!("  CPU time in ns: {times:.0?}");
    Ok(times)
}

fn bytes_per_lock(server: &Server, acquire: &Command) -> Result<u64> {
    let mut connection = server.connect()?;
    let before: u64 = connection.info("memory", "used_memory")?.parse()?;
    connection.run(std::slice::from_ref(acquire), 0..KEYS_IN_MEMORY)?;
    let after: u64 = connection.info("memory", "used_memory")?.parse()?;
    Ok((after - before) / KEYS_IN_MEMORY)
}
