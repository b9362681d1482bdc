//! A master that restarts while many locks are held, and cannot grant without notes of them all.

use crate::Arguments;
use crate::pauses::Grants;
use crate::site::{self, Site};
use redis_lock_bench::{Command, Connection, OWNER, Result, wait};
use redis_lock_testkit::everyday::Operator;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

const PING_INTERVAL: Duration = Duration::from_millis(1);

/// The name of a case, the value of `appendonly`, and whether the master shuts down cleanly.
/// Without a clean shutdown, the master also loses its files.
const CASES: [(&str, &str, bool); 3] = [
    ("`kill -9` and a lost disk: the notes of both replicas", "yes", false),
    ("clean restart without AOF: its own notes", "no", true),
    ("clean restart with AOF: notes of locks that it has", "yes", true),
];

pub fn print(arguments: &Arguments) -> Result<()> {
    println!(
        "| restart of the master | start | longest pause after it | first grant | still held |"
    );
    println!("|---|---:|---:|---:|---:|");
    for (name, aof, is_clean) in CASES {
        let settings = ["redislock.max-ttl-ms 3600000", &format!("appendonly {aof}")];
        let mut site = Site::form(&site::config(&arguments.server, &arguments.module, &settings)?)?;
        fill(&site, arguments.locks)?;
        if is_clean {
            site.stop(0)?;
        } else {
            site.server(0).kill();
            site.server(0).lose_data();
        }
        let start = Instant::now();
        site.start_again(0);
        let loaded = start.elapsed().as_secs_f64();
        let (pause, grant) = recover(&site, start)?;
        let pause = pause.as_secs_f64() * 1e3;
        let grant = grant.as_secs_f64();
        // The benchmark fails if another owner gets one of the locks.
        let refused = [Command::new("LOCK.ACQUIRE lock:# another 1000", "$-1")];
        site.connect(0)?.run(&refused, 0..arguments.locks)?;
        println!("| {name} | {loaded:.2} s | {pause:.0} ms | {grant:.2} s | {} |", arguments.locks);
    }
    Ok(())
}

/// Gives each server the locks.
fn fill(site: &Site, locks: u64) -> Result<()> {
    // With confirmed grants, one connection gets only one lock for each report of a replica.
    site.confirm_grants("no")?;
    let acquire = [Command::new(&format!("LOCK.ACQUIRE lock:# {OWNER} 3600000"), ":")];
    site.connect(0)?.run(&acquire, 0..locks)?;
    wait("the replicas have all locks", || {
        (1..3).all(|replica| site.call(replica, "DBSIZE").is_ok_and(|it| it == locks.to_string()))
    })?;
    site.confirm_grants("yes")?;
    // The master asks its replicas again. Stopping the master before the replicas have the
    // all-clear would be a second failure.
    std::thread::sleep(Duration::from_secs(2));
    Ok(())
}

/// Waits until no server has notes. Returns the longest pause of the master meanwhile, and the time
/// from `start` to its first grant.
fn recover(site: &Site, start: Instant) -> Result<(Duration, Duration)> {
    let connection = site.connect(0)?;
    let (running, ended) = channel::<()>();
    let pings = std::thread::spawn(move || longest_ping(connection, &ended));
    let grants = Grants::default();
    grants.probe(site.group.port(0));
    grants.await_one()?;
    (1..3).try_for_each(|replica| site.await_link(replica, 0))?;
    (0..3).try_for_each(|server| site.await_no_notes(server))?;
    drop(running);
    let pause = pings.join().map_err(|_| "the probe has panicked")??;
    Ok((pause, grants.since(start)[0] - start))
}

fn longest_ping(mut connection: Connection, ended: &Receiver<()>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    while ended.recv_timeout(PING_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let start = Instant::now();
        connection.call(&["PING"])?;
        longest = longest.max(start.elapsed());
    }
    Ok(longest)
}
