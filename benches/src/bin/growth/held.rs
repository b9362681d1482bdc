//! Many held locks. Strings with a TTL show which costs the server has without locks.

use crate::probe::{memory_bytes, time, until, watch};
use crate::table::Figures;
use crate::{Arguments, tasks};
use redis_lock_bench::requests::{Form, set_nx};
use redis_lock_bench::{Command, Connect, Result};
use redis_lock_testkit::Server;
use std::time::Instant;

const TTL_MS: u128 = 3_600_000;

/// A way to hold a key.
pub struct Kind {
    pub name: &'static str,
    acquire: Command,
    release: Command,
}

pub fn kinds() -> [Kind; 2] {
    let locks = Kind {
        name: "locks",
        acquire: Command::new(&Form::Packages.acquire(TTL_MS), ":"),
        // The release names no token, because the benchmark does not store millions of tokens.
        release: Command::new(&Form::Plain.release(), ":1"),
    };
    let strings = Kind {
        name: "strings",
        acquire: Command::new(&set_nx(TTL_MS), "+OK"),
        release: Command::new("DEL lock:#", ":1"),
    };
    [locks, strings]
}

pub fn measure(arguments: &Arguments, kind: &Kind, count: u64) -> Result<Figures> {
    let acquire = [kind.acquire.clone()];
    let release = [kind.release.clone()];
    let mut figures = Figures::default();
    let mut server = arguments.start(&[])?;
    let empty_bytes = memory_bytes(&server)?;
    let fill = |server: &Server| server.connect()?.run(&acquire, 0..count);
    tasks::fill(&mut figures, &server, count, || fill(&server))?;
    tasks::persist(&mut figures, &server)?;
    figures.add("start with a snapshot, s", seconds_to_restart(&mut server));

    let replica = arguments.start(&[])?;
    tasks::fail_over(&mut figures, &server, &replica)?;
    // The replies also prove that the replica has received every lock.
    let releases = watch(&replica, || replica.connect()?.run(&release, 0..count))?;
    figures.pause("RELEASE of all", releases.pause);
    drop(replica);

    let flush = watch(&server, || {
        server.connect()?.call(&["FLUSHALL", "ASYNC"])?;
        until(&server, "modules", "redislock_locks", "0")?;
        until(&server, "memory", "lazyfree_pending_objects", "0")
    })?;
    figures.pause("FLUSHALL ASYNC", flush.pause);
    fill(&server)?;
    figures.pause("FLUSHALL SYNC", time(&server, &["FLUSHALL", "SYNC"])?);

    fill(&server)?;
    std::fs::remove_file(server.directory().join("dump.rdb"))?;
    figures.add("start without data, s", seconds_to_restart(&mut server));
    let forgotten_bytes = memory_bytes(&server)? - empty_bytes;
    figures.add("then, memory of each, bytes", forgotten_bytes / count as f64);
    Ok(figures)
}

/// Kills the server, and returns the time from its start to its first reply.
fn seconds_to_restart(server: &mut Server) -> f64 {
    server.kill();
    let start = Instant::now();
    server.start_again();
    start.elapsed().as_secs_f64()
}
