//! Checks how costs grow with the size of a queue, a lock or a call. A hand-over must have a constant
//! cost, and the other operations at most a linear one.

use redis_lock_bench::callgrind::Counter;
use redis_lock_bench::{Command, Connect, Result, wait};
use redis_lock_testkit::resp::{Wire, command};
use redis_lock_testkit::{Config, Server, blocked_clients};
use std::path::Path;

/// How many times larger the second of two compared sizes is.
const SCALE: u64 = 32;
/// How many times more an operation may cost at the larger size.
const MAX_GROWTH: f64 = 1.5;

struct Row {
    name: &'static str,
    /// The smaller size.
    size: u64,
    /// Returns the instructions of one operation at a size.
    cost: fn(&mut Meter, u64) -> Result<u64>,
}

const ROWS: [Row; 6] = [
    // The larger queue fits into the 1,024 open files of a usual shell.
    Row { name: "a hand-over, by waiters with `BLOCK`", size: 28, cost: hand_over },
    Row { name: "a reader's turn for each other reader, by readers", size: 125, cost: reader },
    Row { name: "a word of a refused guarded `XREAD`, by words", size: 4_000, cost: long_read },
    Row { name: "a word of nested guards, by words", size: 4_800, cost: nested_guards },
    Row { name: "a word of a forbidden guarded `DEL`, by words", size: 3_200, cost: long_delete },
    Row { name: "a command of a commit, by commands", size: 31, cost: long_commit },
];

/// Counts the instructions for one row.
struct Meter<'a> {
    name: &'static str,
    counter: &'a mut Counter,
    server: &'a Server,
}

/// Prints the table. Fails if a cost grows too much.
pub fn check(config: &Config, folder: &Path) -> Result<()> {
    let (mut counter, server) = Counter::start(config.clone(), &folder.join("sizes"))?;
    println!("| instructions of | size | at that size | at {SCALE} times that size |");
    println!("|---|---:|---:|---:|");
    let mut growing = Vec::new();
    for Row { name, size, cost } in ROWS {
        let mut cost_at = |size| {
            server.connect()?.call(&["FLUSHALL", "SYNC"])?;
            cost(&mut Meter { name, counter: &mut counter, server: &server }, size)
        };
        let small = cost_at(size)?;
        let large = cost_at(size * SCALE)?;
        println!("| {name} | {size} | {small} | {large} |");
        if large as f64 > small as f64 * MAX_GROWTH {
            growing.push(name);
        }
    }
    if !growing.is_empty() {
        return Err(format!("these cost more than {MAX_GROWTH} times as much: {growing:?}").into());
    }
    Ok(())
}

/// Each holder joins the queue again, so the queue keeps its length.
fn hand_over(meter: &mut Meter, waiters: u64) -> Result<u64> {
    // The module looks up the socket of a connection at most once, which doubles the cost of that
    // turn. So each connection needs several turns.
    const TURNS: u64 = 4_000;
    let acquire = Command::new("LOCK.ACQUIRE lock # 600000 BLOCK 0", ":");
    let release = Command::new("LOCK.RELEASE lock #", ":1");
    let mut watcher = meter.server.client();
    let mut queue = Vec::new();
    for owner in 0..=waiters {
        let mut connection = meter.server.connect()?;
        connection.send(std::slice::from_ref(&acquire), owner..owner + 1)?;
        wait("the next client has asked", || {
            watcher.exists("lock") && blocked_clients(&mut watcher) == owner as i64
        })?;
        queue.push(connection);
    }
    let turn = [release.clone(), acquire.clone()];
    let cost = meter.counter.count(meter.name, TURNS, || {
        for owner in (0..=waiters).cycle().take(TURNS as usize) {
            let holder = &mut queue[owner as usize];
            holder.receive(&acquire)?;
            holder.send(&turn, owner..owner + 1)?;
            holder.receive(&release)?;
        }
        Ok(())
    })?;
    // The next count must not include the work for these connections.
    drop(queue);
    wait("nobody waits", || blocked_clients(&mut watcher) == 0)?;
    Ok(cost)
}

/// A turn examines each holder of its lock, so this returns the cost for each holder.
fn reader(meter: &mut Meter, readers: u64) -> Result<u64> {
    const TURNS: u64 = 128;
    let acquire = Command::new("LOCK.ACQUIRE lock # 600000 SHARED", ":");
    let turn = [acquire, Command::new("LOCK.RELEASE lock #", ":1")];
    let mut connection = meter.server.connect()?;
    connection.run(&turn[..1], 0..readers)?;
    let work = || connection.run(&turn, readers..readers + TURNS);
    meter.counter.count(meter.name, TURNS * readers, work)
}

fn long_read(meter: &mut Meter, words: u64) -> Result<u64> {
    let half = words as usize / 2;
    refusal(meter, &format!("XREAD {}STREAMS {}", "NOACK ".repeat(half), "app:x ".repeat(half)))
}

fn nested_guards(meter: &mut Meter, words: u64) -> Result<u64> {
    refusal(meter, &("LOCK.GUARD lock 5 ".repeat(words as usize / 3) + "SET string x"))
}

fn long_delete(meter: &mut Meter, words: u64) -> Result<u64> {
    refusal(meter, &format!("DEL {}", "app:x ".repeat(words as usize)))
}

fn long_commit(meter: &mut Meter, commands: u64) -> Result<u64> {
    const COMMITS: u64 = 32;
    let token = meter.server.client().acquired("lock", "alice", 600_000);
    let writes = String::from_iter((0..commands).map(|key| format!(" 2 INCR key:{key}")));
    let commit = [Command::new(&format!("LOCK.COMMIT lock {token}{writes}"), "*")];
    let mut connection = meter.server.connect()?;
    meter.counter.count(meter.name, COMMITS * commands, || connection.run(&commit, 0..COMMITS))
}

/// Returns the cost of each word of a guarded call that is refused. If LOCK.GUARD needed quadratic
/// time for its checks, a user with hardly any rights could block the server for seconds.
fn refusal(meter: &mut Meter, call: &str) -> Result<u64> {
    let mut admin = meter.server.client();
    let token = admin.acquired("lock", "alice", 600_000);
    admin.say("ACL SETUSER somebody on nopass ~app:* ~lock +lock.guard");
    let mut user = Wire::connect(meter.server.port());
    user.send(b"AUTH somebody any\r\n")?;
    user.reply()?;
    let call = format!("LOCK.GUARD lock {token} {call}");
    let words = Vec::from_iter(call.split_whitespace().map(str::as_bytes));
    let request = command(&words);
    meter.counter.count(meter.name, words.len() as u64, || {
        user.send(&request)?;
        let reply = user.reply()?;
        let is_refused = reply.starts_with("ERR") || reply.starts_with("NOPERM");
        if is_refused { Ok(()) } else { Err(format!("the call is not refused: {reply}").into()) }
    })
}
