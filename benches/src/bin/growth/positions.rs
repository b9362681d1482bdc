//! Many owners that wait with QUEUE, in queues that the master replicates.

use crate::probe::{until, watch};
use crate::table::Figures;
use crate::{Arguments, tasks};
use redis_lock_bench::{Command, Connect, OWNER, Result};
use redis_lock_testkit::Server;
use std::time::{Duration, Instant};

const KEYS: u64 = 1_000;
/// The time allowed for each owner to join its queue. All owners must join before their positions
/// expire together.
const MAX_JOIN_US: u64 = 8;

pub fn measure(arguments: &Arguments, count: u64) -> Result<Figures> {
    let all = count.to_string();
    let start = || -> Result<Server> {
        let max = format!("redislock.max-queued {count}");
        let server = arguments.start(&["redislock.replicate-queue yes", &max])?;
        let hold = Command::new("LOCK.ACQUIRE lock:# holder 3600000", ":");
        server.connect()?.run(&[hold], 0..KEYS)?;
        Ok(server)
    };
    let mut figures = Figures::default();
    let server = start()?;
    let replica = start()?;
    let end = Instant::now() + Duration::from_secs(3_600);
    tasks::fill(&mut figures, &server, count, || join(&server, count, end))?;
    tasks::fail_over(&mut figures, &server, &replica)?;
    until(&replica, "modules", "redislock_queued", &all)?;
    tasks::demote(&mut figures, &server)?;

    let server = start()?;
    let end = Instant::now() + Duration::from_micros(1_000_000 + count * MAX_JOIN_US);
    join(&server, count, end)?;
    let expiry = watch(&server, || until(&server, "modules", "redislock_queued", "0"))?;
    figures.pause("all expire together", expiry.pause);
    Ok(figures)
}

/// Adds `count` queue positions that expire at `end`.
fn join(server: &Server, count: u64, end: Instant) -> Result<()> {
    let mut connection = server.connect()?;
    for key in 0..KEYS {
        let keep = end.checked_duration_since(Instant::now()).ok_or("the machine is too slow")?;
        let keep_ms = keep.as_millis().max(1);
        let wait = format!("LOCK.ACQUIRE lock:{key:012} {OWNER} 600000 QUEUE {keep_ms}");
        let owners = key * count / KEYS..(key + 1) * count / KEYS;
        connection.run(&[Command::new(&wait, "$-1")], owners)?;
    }
    Ok(())
}
