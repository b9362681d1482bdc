//! Measures the cost of each everyday event: the longest time in which no server grants a new
//! lock, the busy keys that stay blocked, and the holders that lose their locks.

use crate::etcd::{self, Etcd};
use crate::pauses::Grants;
use crate::site::{self, Site};
use crate::{Arguments, percentile};
use redis_lock_bench::Result;
use redis_lock_testkit::Config;
use redis_lock_testkit::everyday::{Event, Operator, replicas_of};
use redis_lock_testkit::load::{BUSY_KEYS, Harm, Load, Plan};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// If an event makes the servers wait for the longest lease, the result shows a pause of a minute.
pub const SETTINGS: [&str; 1] = ["redislock.max-ttl-ms 60000"];

/// The values of `down-after-milliseconds` in docs/FAILOVER.md.
pub const ADVISED_DOWN_AFTER_MS: u32 = 3_000;
const ONLY_LOCKS_DOWN_AFTER_MS: u32 = 1_000;

/// The lease of the load, which is the longest that [`SETTINGS`] allow.
const TTL_MS: u64 = 60_000;
/// The default lease of the packages.
pub const DEFAULT_LEASE_MS: u64 = 30_000;
const HOLDERS: usize = 20;

/// The name of each row, its event for redis-lock, and its event for etcd.
const ROWS: [(&str, Event, Option<etcd::Event>); 10] = {
    use Event::*;
    [
        ("`kill -9` of the master", MasterCrash, Some(Etcd::crash)),
        ("`kill -9` of the master, started again at once", MasterKilledRestart, Some(Etcd::revive)),
        ("`kill -9` of the master, started again without its files", MasterEmptyRestart, None),
        ("clean restart of the master", MasterRestart, Some(Etcd::restart)),
        ("clean restart of a replica", ReplicaRestart, None),
        ("clean restart of all three", AllRestart, None),
        ("rolling restart, with a plain failover", RollingRestart, Some(Etcd::roll)),
        ("plain failover: `SENTINEL FAILOVER`", SentinelFailover, None),
        ("false alarm: the master freezes until a promotion", FalseAlarm, None),
        ("backup: a snapshot from the master", BackupStream, None),
    ]
};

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
    for (name, event, of_etcd) in ROWS {
        let with_delay = |ms| Box::new(move || measure(watched(config, server, ms), TTL_MS, event));
        if let Event::MasterCrash = event {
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
        let lost = share(harms.iter().map(|harm| harm.lost_holders()), HOLDERS);
        println!("| {name} | {median:.2} s | {longest:.2} s | {blocked} | {lost} |");
    }
    Ok(())
}

/// Returns a cell such as `1 of 12` for the counts of all runs. Each count is at most `max`.
fn share(counts: impl ExactSizeIterator<Item = u32>, max: usize) -> String {
    match counts.len() {
        0 => String::new(),
        runs => format!("{} of {}", counts.sum::<u32>(), runs * max),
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
pub fn watched(config: &Config, program: &str, down_after_ms: u32) -> Site {
    let mut site = Site::start(config);
    site.start_sentinels(program, down_after_ms);
    site
}

/// Causes an event under load. The holders have leases of `lease_ms`.
pub fn measure(mut site: Site, lease_ms: u64, event: Event) -> Result<Outcome> {
    let grants = Grants::default();
    for port in site.group.ports() {
        grants.probe(port);
    }
    grants.await_one()?;
    let ttl = Duration::from_millis(lease_ms);
    let plan = Plan { ports: site.group.ports(), ttl, holders: HOLDERS, ..Plan::default() };
    let load = Load::start(plan, &mut fastrand::Rng::new());
    // The sentinels check the master once a second, so the result depends on when the event begins.
    std::thread::sleep(Duration::from_millis(fastrand::u64(..1_000)));
    if site.master()? != 0 {
        return Err("Sentinel gave a false alarm before the event: is the machine busy?".into());
    }
    let pause = grants.pause_of(|| cause(event, &mut site))?;
    // A deposed master can bring back released locks when it becomes a replica.
    if site.master()? != 0 && site.shows(0, "replication", "role:master") {
        demote(&site)?;
    }
    grants.await_one()?;
    Ok(Outcome { pause, harm: Some(load.finish(&mut Vec::new())) })
}

/// Causes an event while server 0 is the master. Returns when the servers that the event has
/// restarted are back in the group, because their return can stop grants too.
fn cause(event: Event, site: &mut Site) -> Result<()> {
    // A backup tool leaves as soon as it has its snapshot.
    drop(event.cause(site, 0, replicas_of(0)));
    match event {
        Event::ReplicaRestart | Event::AllRestart => {
            site.settle();
        }
        Event::RollingRestart => demote(site)?,
        _ => {}
    }
    Ok(())
}

/// Makes server 0 follow its successor. Sentinel would do the same some seconds later.
fn demote(site: &Site) -> Result<()> {
    let master = site.master()?;
    site.call(0, &format!("REPLICAOF 127.0.0.1 {}", site.group.port(master)))?;
    site.await_link(0, master)
}
