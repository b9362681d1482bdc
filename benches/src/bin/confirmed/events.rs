//! Measures the cost of each everyday event: the longest time in which no server grants a new
//! lock, the busy keys that stay blocked, and the holders that lose their locks.

use crate::busy::{BUSY_KEYS, HOLDERS, Harm, Load, TTL_MS};
use crate::etcd::{self, Etcd};
use crate::pauses::Grants;
use crate::site::{self, Site};
use crate::{Arguments, percentile};
use redis_lock_bench::{Result, wait};
use redis_lock_testkit::{Config, Stream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// If an event makes the servers wait for the longest lease, the result shows a pause of a minute.
pub const SETTINGS: [&str; 1] = ["redislock.max-ttl-ms 60000"];

/// The values of `down-after-milliseconds` in docs/FAILOVER.md.
pub const ADVISED_DOWN_AFTER_MS: u32 = 3_000;
const ONLY_LOCKS_DOWN_AFTER_MS: u32 = 1_000;

/// When an event begins, server 0 is the master.
pub type Event = fn(&mut Site) -> Result<()>;

const CRASH: &str = "`kill -9` of the master";

/// The name of each event, its function for redis-lock, and its function for etcd.
const EVENTS: [(&str, Event, Option<etcd::Event>); 10] = [
    (CRASH, crash, Some(Etcd::crash)),
    ("`kill -9` of the master, started again at once", |site| revive(site, 0), Some(Etcd::revive)),
    ("`kill -9` of the master, started again without its files", revive_empty, None),
    ("clean restart of the master", |site| restart(site, 0), Some(Etcd::restart)),
    ("clean restart of a replica", |site| restart_replica(site, 1), None),
    ("clean restart of all three", restart_all, None),
    ("rolling restart, with a plain failover", roll, Some(Etcd::roll)),
    ("plain failover: `SENTINEL FAILOVER`", plain_failover, None),
    ("false alarm: the master freezes until a promotion", false_alarm, None),
    ("backup: a snapshot from the master", back_up, None),
];

/// The result of one measurement.
#[derive(Clone, Copy)]
pub struct Outcome {
    /// The longest time without a new lock.
    pause: Duration,
    /// `None` if no keys were in use.
    harm: Option<Harm>,
}

impl From<Duration> for Outcome {
    fn from(pause: Duration) -> Self {
        Self { pause, harm: None }
    }
}

/// The name of a row, and a function that measures it once.
pub type Row<'a> = (String, Box<dyn Fn() -> Result<Outcome> + Sync + 'a>);

pub fn print(arguments: &Arguments, etcd: Option<&str>) -> Result<()> {
    let Arguments { server, module, .. } = arguments;
    let config = &site::config(server, module, &SETTINGS)?;
    let mut rows: Vec<Row<'_>> = Vec::new();
    for (name, event, of_etcd) in EVENTS {
        let with_delay = |ms| Box::new(move || measure(watched(config, server, ms), TTL_MS, event));
        if name == CRASH {
            for ms in [ADVISED_DOWN_AFTER_MS, ONLY_LOCKS_DOWN_AFTER_MS] {
                rows.push((format!("{name}, with `down-after-milliseconds {ms}`"), with_delay(ms)));
            }
        } else {
            rows.push((name.into(), with_delay(ONLY_LOCKS_DOWN_AFTER_MS)));
        }
        if let Some((version, event)) = etcd.zip(of_etcd) {
            let run = move || Etcd::start(&arguments.etcd, "")?.pause_of(event).map(Outcome::from);
            rows.push((format!("*etcd {version}: {name}*"), Box::new(run)));
        }
    }
    print_rows(rows, arguments, arguments.jobs)
}

/// Measures the rows that the arguments select, `jobs` at a time, and prints their table.
pub fn print_rows(mut rows: Vec<Row<'_>>, arguments: &Arguments, jobs: u32) -> Result<()> {
    rows.retain(|row| row.0.contains(&arguments.event));
    let results = run_all(&rows, arguments.repeats, jobs)?;
    println!("| event | median time without new locks | longest | blocked keys | lost holders |");
    println!("|---|---:|---:|---:|---:|");
    for (number, (name, _)) in rows.iter().enumerate() {
        let outcomes = || results.iter().filter(|it| it.0 == number).map(|it| it.1);
        let seconds = || outcomes().map(|outcome| outcome.pause.as_secs_f64());
        let [median, longest] = [50, 100].map(|part| percentile(part, seconds()));
        let harms: Vec<Harm> = outcomes().filter_map(|outcome| outcome.harm).collect();
        let blocked = share(harms.iter().map(|harm| harm.blocked_keys), BUSY_KEYS);
        let lost = share(harms.iter().map(|harm| harm.lost_holders), HOLDERS);
        println!("| {name} | {median:.2} s | {longest:.2} s | {blocked} | {lost} |");
    }
    Ok(())
}

/// Returns a cell such as `1 of 12` for the counts of all runs. Each count is at most `max`.
fn share(counts: impl ExactSizeIterator<Item = usize>, max: usize) -> String {
    match counts.len() {
        0 => String::new(),
        runs => format!("{} of {}", counts.sum::<usize>(), runs * max),
    }
}

/// Returns the number of the row and the result of each measurement.
fn run_all(rows: &[Row<'_>], repeats: u32, jobs: u32) -> Result<Vec<(usize, Outcome)>> {
    let next = AtomicUsize::new(0);
    let count = rows.len() * repeats as usize;
    let job = || -> Result<Vec<_>> {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let run = |row: usize| {
            let (name, measure) = &rows[row];
            Ok((row, measure().map_err(|error| format!("{name}: {error}"))?))
        };
        numbers.take_while(|number| *number < count).map(|it| run(it % rows.len())).collect()
    };
    std::thread::scope(|scope| {
        let jobs = Vec::from_iter((0..jobs).map(|_| scope.spawn(job)));
        let results = jobs.into_iter().map(|job| job.join().map_err(|_| "a job has panicked")?);
        Ok(results.collect::<Result<Vec<_>>>()?.concat())
    })
}

/// Starts the servers and their sentinels.
fn watched(config: &Config, program: &str, down_after_ms: u32) -> Site {
    let mut site = Site::start(config);
    site.start_sentinels(program, down_after_ms);
    site
}

/// Causes an event under load. The holders have leases of `lease_ms`.
pub fn measure(
    mut site: Site,
    lease_ms: u64,
    event: impl FnOnce(&mut Site) -> Result<()>,
) -> Result<Outcome> {
    let grants = Grants::default();
    for port in site.group.ports() {
        grants.probe(port);
    }
    grants.await_one()?;
    let load = Load::start(&site, lease_ms)?;
    // The sentinels check the master once a second, so the result depends on when the event begins.
    std::thread::sleep(Duration::from_millis(fastrand::u64(..1_000)));
    if site.master()? != 0 {
        return Err("Sentinel gave a false alarm before the event: is the machine busy?".into());
    }
    let pause = grants.pause_of(|| event(&mut site))?;
    // A deposed master can bring back released locks when it becomes a replica.
    if site.master()? != 0 && site.shows(0, "replication", "role:master") {
        demote(&site)?;
    }
    grants.await_one()?;
    Ok(Outcome { pause, harm: Some(load.harm()?) })
}

/// Makes server 0 follow its successor. Sentinel would do the same some seconds later.
fn demote(site: &Site) -> Result<()> {
    let master = site.master()?;
    site.call(0, &format!("REPLICAOF 127.0.0.1 {}", site.group.port(master)))?;
    site.await_link(0, master)
}

/// Waits until the two replicas of server 0 work together without it.
pub fn await_successor(site: &Site) -> Result<()> {
    wait("Sentinel names a new master", || site.master().is_ok_and(|master| master != 0))?;
    let master = site.master()?;
    site.await_link(3 - master, master)
}

fn crash(site: &mut Site) -> Result<()> {
    site.server(0).kill();
    await_successor(site)
}

fn revive(site: &mut Site, server: usize) -> Result<()> {
    site.server(server).kill();
    site.start_again(server)
}

fn revive_empty(site: &mut Site) -> Result<()> {
    site.server(0).kill();
    site.server(0).lose_data();
    site.start_again(0)
}

pub fn restart(site: &mut Site, server: usize) -> Result<()> {
    site.stop(server)?;
    site.start_again(server)
}

fn restart_replica(site: &mut Site, replica: usize) -> Result<()> {
    restart(site, replica)?;
    site.await_link(replica, 0)?;
    site.await_no_notes(replica)
}

fn restart_all(site: &mut Site) -> Result<()> {
    (0..3).try_for_each(|server| site.stop(server))?;
    (0..3).try_for_each(|server| site.start_again(server))?;
    (1..3).try_for_each(|replica| site.await_link(replica, 0))
}

fn roll(site: &mut Site) -> Result<()> {
    (1..3).try_for_each(|replica| restart_replica(site, replica))?;
    plain_failover(site)?;
    restart(site, 0)?;
    demote(site)
}

/// Waits until the sentinels have connected to both replicas, so that they can promote one.
pub fn await_sentinel(site: &Site) -> Result<()> {
    wait("the sentinels see the replicas", || {
        (1..3).all(|replica| {
            let clients = site.call(replica, "CLIENT LIST").unwrap_or_default();
            clients.matches("name=sentinel-").count() == 6
        })
    })
}

pub fn plain_failover(site: &mut Site) -> Result<()> {
    await_sentinel(site)?;
    site.order_failover();
    await_successor(site)
}

fn false_alarm(site: &mut Site) -> Result<()> {
    site.server(0).signal("STOP");
    wait("a promotion", || (1..3).any(|it| site.shows(it, "replication", "role:master")))?;
    site.server(0).signal("CONT");
    await_successor(site)
}

/// Fetches a snapshot from the master, as a backup tool does.
#[allow(clippy::unnecessary_wraps, reason = "it is an `Event`")]
fn back_up(site: &mut Site) -> Result<()> {
    drop(Stream::of(site.group.port(0)));
    Ok(())
}
