//! Uses callgrind to count the CPU instructions that a server executes for each command. The number
//! of instructions barely varies between runs, even on a busy machine.

mod commit;
mod sizes;

use clap::{Parser, ValueEnum};
use redis_lock_bench::callgrind::Counter;
use redis_lock_bench::requests::{
    Form, GUARDED_SET, UNGUARDED_SET, native_extend, native_release, set_nx,
};
use redis_lock_bench::{BATCH, Command, Connect, Connection, Result, config};
use redis_lock_testkit::Config;
use std::path::Path;

/// The number of keys in each cell, and the number of strings that the server has beforehand. All
/// cells together stay below the next size at which Redis or Valkey enlarges its hash tables.
const KEYS: u64 = 16 * BATCH;
const OTHER_KEYS: u64 = 260 * BATCH;

const TTL_MS: u128 = 600_000;
const LONGER_MS: u128 = 700_000;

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
    /// The tables to print
    #[arg(long, value_delimiter = ',', default_value = "forms,sizes,commit")]
    tables: Vec<Table>,
    /// The server
    server: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum Table {
    /// Each command, plain and as the packages send it
    Forms,
    /// How the costs grow with a size
    Sizes,
    /// LOCK.COMMIT beside a script
    Commit,
}

/// A command that prepares each key, the command to measure, and the expected beginning of its
/// reply. In the command to measure, `@` is the token of `lock:#`.
type Cell = (Option<String>, String, &'static str);

fn main() -> Result<()> {
    let Arguments { module, folder, tables, server } = Arguments::parse();
    let folder = Path::new(&folder);
    let config = config(&server, &module)?;
    for (index, table) in tables.into_iter().enumerate() {
        if index > 0 {
            println!();
        }
        match table {
            Table::Forms => print_forms(&config, folder)?,
            Table::Sizes => sizes::check(&config, folder)?,
            Table::Commit => commit::compare(&config, folder)?,
        }
    }
    Ok(())
}

fn print_forms(config: &Config, folder: &Path) -> Result<()> {
    let (mut counter, server) = Counter::start(config.clone(), &folder.join("forms"))?;
    let mut connection = server.connect()?;
    // The second pass lets the server finish its rehashing.
    for _ in 0..2 {
        connection.run(&[Command::new("SET other:# value PX 600000", "+OK")], 0..OTHER_KEYS)?;
    }
    println!("| instructions, {} | native | plain | as the packages send it |", server.version());
    println!("|---|---:|---:|---:|");
    let mut first_key = 0;
    for (name, cells) in rows(&mut connection) {
        let mut counts = Vec::new();
        for cell in cells {
            let Some(cell) = cell else {
                counts.push(String::new());
                continue;
            };
            let commands = prepare(&mut connection, cell, first_key)?;
            first_key += KEYS;
            let work =
                || commands.chunks(BATCH as usize).try_for_each(|it| connection.run(it, 0..1));
            counts.push(counter.count(name, KEYS, work)?.to_string());
        }
        println!("| {name} | {} |", counts.join(" | "));
    }
    Ok(())
}

/// Returns the name and the cells of each row. Older servers lack two native commands.
fn rows(connection: &mut Connection) -> [(&'static str, [Option<Cell>; 3]); 4] {
    let row = |native, ours: fn(Form) -> Cell| {
        [native, Some(ours(Form::Plain)), Some(ours(Form::Packages))]
    };
    let set = set_nx(TTL_MS);
    let release = native_release(connection).map(|release| (Some(set.clone()), release, ":1"));
    let extend = release.is_some().then(|| (Some(set.clone()), native_extend(LONGER_MS), "+OK"));
    let write = Some((None, UNGUARDED_SET.into(), "+OK"));
    [
        ("LOCK.ACQUIRE", row(Some((None, set, "+OK")), |form| (None, form.acquire(TTL_MS), ":"))),
        (
            "LOCK.EXTEND",
            row(extend, |form| (Some(form.acquire(TTL_MS)), form.extend(LONGER_MS), ":1")),
        ),
        ("LOCK.RELEASE", row(release, |form| (Some(form.acquire(TTL_MS)), form.release(), ":1"))),
        (
            "LOCK.GUARD with `SET`",
            row(write, |form| (Some(form.acquire(TTL_MS)), GUARDED_SET.into(), "+OK")),
        ),
    ]
}

/// Prepares the keys of a cell, and returns the command for each.
fn prepare(connection: &mut Connection, cell: Cell, first_key: u64) -> Result<Vec<Command>> {
    let (first, command, reply) = cell;
    let keys = first_key..first_key + KEYS;
    let command = Command::new(&command, reply);
    match first {
        Some(first) => connection.take(&Command::new(&first, ""), &command, keys),
        None => Ok(keys.map(|key| command.for_key(key, "")).collect()),
    }
}
