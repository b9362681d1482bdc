//! Uses callgrind to count the CPU instructions that a server executes for each command. The number
//! of instructions barely varies between runs, even on a busy machine.

use clap::Parser;
use redis_lock_bench::{
    BATCH, Command, Connection, DELETE_IF_OWNER, OWNER, Result, SET_WITH_TOKEN, Server,
};
use std::path::Path;
use std::process::Command as Program;

const KEYS: u64 = 160 * BATCH;

/// Counts the CPU instructions that a server executes for each command.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// The folder for callgrind's output; `callgrind_annotate --threshold=100 FILE` shows the
    /// instructions per function
    #[arg(long, default_value = "target/callgrind")]
    folder: String,
    /// Measure only the requests that wait
    #[arg(long)]
    waits: bool,
    /// The server
    server: String,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if !arguments.waits {
        compare_commands(&arguments)?;
        println!();
    }
    compare_waits(&arguments)
}

const AOF: [&str; 2] = ["--appendonly", "yes"];

fn compare_commands(arguments: &Arguments) -> Result<()> {
    let module = &arguments.module;
    let without = count(arguments, "", "without-module", &[], commands)?;
    let default = count(arguments, module, "default", &[], commands)?;
    let with_aof = count(arguments, module, "aof", &AOF, commands)?;
    println!("| command | default settings | AOF everysec | without the module |");
    println!("|---|---:|---:|---:|");
    for ((name, default), (_, aof)) in default.iter().zip(with_aof) {
        let without = without.iter().find(|row| row.0 == *name);
        let without = without.map(|row| row.1.to_string()).unwrap_or_default();
        println!("| {name} | {default} | {aof} | {without} |");
    }
    Ok(())
}

fn compare_waits(arguments: &Arguments) -> Result<()> {
    let module = &arguments.module;
    let copied = [&AOF[..], &["--redislock.replicate-queue", "yes"]].concat();
    let settings: [(&str, &[&str]); 4] = [
        ("default", &[]),
        ("no-deadlock-check", &["--redislock.deadlock-check", "no"]),
        ("aof", &AOF),
        ("aof-replicate-queue", &copied),
    ];
    let counts = settings
        .map(|(name, options)| count(arguments, module, &format!("wait-{name}"), options, waits));
    let [default, unchecked, with_aof, copied] = counts;
    let columns = [default?, unchecked?, with_aof?, copied?];
    println!(
        "| command | default settings | `deadlock-check no` | AOF everysec | AOF everysec, \
         `replicate-queue yes` |"
    );
    println!("|---|---:|---:|---:|---:|");
    for row in 0..columns[0].len() {
        let cells: Vec<String> = columns.iter().map(|column| column[row].1.to_string()).collect();
        println!("| {} | {} |", columns[0][row].0, cells.join(" | "));
    }
    Ok(())
}

/// A table row: its name, a command that prepares each key, the command to measure, and the
/// expected beginning of the reply.
type Row = (&'static str, String, String, &'static str);

/// Returns the table rows for commands that do not wait for a lock.
fn commands(connection: &mut Connection) -> Result<Vec<Row>> {
    let delete = connection.call(&["SCRIPT", "LOAD", DELETE_IF_OWNER])?;
    let with_token = connection.call(&["SCRIPT", "LOAD", SET_WITH_TOKEN])?;
    let set = format!("SET lock:# {OWNER} NX PX 600000");
    let set_with_token = format!("EVALSHA {with_token} 2 lock:# tokens {OWNER} 600000");
    let acquire = format!("LOCK.ACQUIRE lock:# {OWNER} 600000");
    // More keys would move the next rehashing of the keyspace into the row of GET.
    let held = "lock:held-by-some";
    let none = String::new;
    Ok(vec![
        ("PING", none(), "PING".into(), "+PONG"),
        ("`SET NX PX`", none(), set.clone(), "+OK"),
        ("`SET NX PX` and `INCR` in Lua", none(), set_with_token, ":"),
        ("LOCK.ACQUIRE", none(), acquire.clone(), ":"),
        (
            "LOCK.ACQUIRE, held by another owner",
            acquire.clone(),
            "LOCK.ACQUIRE lock:# other 600000".into(),
            "$-1",
        ),
        (
            "`SET NX PX`, held by another owner",
            format!("SET {held} {OWNER} NX PX 600000"),
            format!("SET {held} other NX PX 600000"),
            "$-1",
        ),
        (
            "compare and delete in Lua",
            set.clone(),
            format!("EVALSHA {delete} 1 lock:# {OWNER}"),
            ":1",
        ),
        ("LOCK.RELEASE", acquire.clone(), format!("LOCK.RELEASE lock:# {OWNER}"), ":1"),
        ("LOCK.EXTEND", acquire.clone(), format!("LOCK.EXTEND lock:# {OWNER} 700000"), ":1"),
        ("GET", set, "GET lock:#".into(), "$36"),
        ("LOCK.FENCE key", acquire, "LOCK.FENCE lock:#".into(), ":"),
    ])
}

/// Returns the table rows for commands that wait for a lock.
fn waits(connection: &mut Connection) -> Result<Vec<Row>> {
    let acquire = format!("LOCK.ACQUIRE lock:# holder-{OWNER} 600000");
    let wait = |key, way| format!("LOCK.ACQUIRE {key} {OWNER} 600000 {way}");
    connection.call(&["LOCK.ACQUIRE", "busy", "holder", "600000"])?;
    Ok(vec![
        ("QUEUE, the first waiter", acquire.clone(), wait("lock:#", "QUEUE 600000"), "$-1"),
        ("QUEUE, behind thousands", String::new(), wait("busy", "QUEUE 600000"), "$-1"),
        ("BLOCK for one millisecond", acquire, wait("lock:#", "BLOCK 1"), "$-1"),
    ])
}

/// For each table row, returns the name, and the number of CPU instructions that the server
/// executes for one command.
fn count(
    arguments: &Arguments,
    module: &str,
    setting: &str,
    options: &[&str],
    rows: fn(&mut Connection) -> Result<Vec<Row>>,
) -> Result<Vec<(String, u64)>> {
    let folder = Path::new(&arguments.folder).join(setting);
    std::fs::create_dir_all(&folder)?;
    let counts = folder.canonicalize()?.join("counts");
    let output = format!("--callgrind-out-file={}", counts.display());
    let valgrind = ["valgrind", "-q", "--tool=callgrind", "--trace-children=yes", &output];
    // The server's cron runs by the clock, so it would add more instructions on a busy machine. It
    // is not counted, and must not take over the rehashing from the commands.
    let without_cron = ["--toggle-collect=serverCron", "--collect-atstart=yes"];
    let options = [options, &["--hz", "1", "--activerehashing", "no"]].concat();
    let command = [&valgrind[..], &without_cron, &[arguments.server.as_str()]].concat();
    let server = Server::start(&command, module, &options)?;
    let control =
        |word| Program::new("vgdb").arg(format!("--pid={}", server.pid())).arg(word).output();

    let mut connection = server.connect()?;
    let rows = rows(&mut connection)?;
    let has_command = |name: &str| !module.is_empty() || !name.starts_with("LOCK.");
    let rows = rows.into_iter().filter(|row| has_command(row.0));
    let mut results = Vec::new();
    for (number, (name, prepare, command, reply)) in rows.enumerate() {
        let keys = number as u64 * KEYS..(number as u64 + 1) * KEYS;
        if !prepare.is_empty() {
            connection.run(&[Command::new(&prepare, "")], keys.clone())?;
        }
        control("zero")?;
        // Send one batch at a time. If a command arrives while its client is blocked, the server
        // executes extra CPU instructions to read the command.
        let command = [Command::new(&command, reply)];
        for first in keys.step_by(BATCH as usize) {
            connection.run(&command, first..first + BATCH)?;
        }
        control("dump")?;
        let dump = std::fs::read_to_string(format!("{}.{}", counts.display(), number + 1))?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        let total: u64 = total.ok_or("callgrind wrote no total")?.trim().parse()?;
        eprintln!("{setting}: {name}: {}", total / KEYS);
        results.push((name.to_owned(), total / KEYS));
    }
    Ok(results)
}
