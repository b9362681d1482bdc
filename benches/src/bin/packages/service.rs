//! One process with many callers.

use crate::worker::{Task, Worker};
use redis_lock_bench::{Connect, Connection, Result};
use redis_lock_testkit::Server;
use redis_lock_testkit::eventually::within;
use std::time::{Duration, Instant};

/// Returns the sum of the jobs' counters. The argument is the command that reads one.
const SUM_COUNTS: &str = "local sum = 0 \
    for _, key in ipairs(redis.call('KEYS', '*:count')) do sum = sum + redis.call(ARGV[1], key) end \
    return sum";

/// How long the releases may lag behind. This is less than the ttl, whose end would hide a failed
/// release.
const MAX_LAG: Duration = Duration::from_secs(20);

/// What a caller does with each lock.
#[derive(Clone, Copy)]
pub enum Work {
    /// Holds the lock of a new key for this time.
    Hold(Duration),
    /// Reads a counter and raises it, under this lock. `#` stands for the caller's number.
    Job(&'static str),
}

impl Work {
    pub const USUAL_HOLD: Self = Self::Hold(Duration::from_millis(10));
}

/// The callers of a service.
#[derive(Clone, Copy)]
pub struct Load {
    /// The port of the server, or of a proxy for it.
    pub port: u16,
    pub callers: u32,
    pub work: Work,
}

/// The figures of one round.
pub struct Round {
    pub locks_per_second: f64,
    pub cpu_us_per_lock: f64,
    pub connections: f64,
    /// The number of locked keys when all calls have returned.
    pub still_locked: f64,
}

/// Dropping this value ends the process.
pub struct Service {
    pub name: String,
    work: Work,
    worker: Worker,
    server: Connection,
}

impl Service {
    /// Starts a worker. The server must have no other keys and no other clients.
    pub fn start(worker: &str, side: &str, load: Load, server: &Server) -> Result<Self> {
        let Load { port, callers, .. } = load;
        let (workload, key, work) = match load.work {
            Work::Hold(time) => ("crowd", "order", time),
            Work::Job(key) => ("jobs", key, Duration::ZERO),
        };
        let task = Task { worker, side, port, key, callers, work, workload };
        Ok(Self {
            name: format!("{worker}:{side}:{callers}"),
            work: load.work,
            worker: Worker::start(&task)?,
            server: server.connect()?,
        })
    }

    /// Runs one round. Fails if a call fails, a key stays locked, or a job's write is lost.
    pub fn run(&mut self, time: Duration) -> Result<Round> {
        self.measure(time).map_err(|error| format!("{}: {error}", self.name).into())
    }

    /// Runs rounds of a second. A compiler can discard its code when a loop ends for the first
    /// time, so one long round is not enough.
    pub fn warm_up(&mut self, seconds: u32) -> Result<()> {
        (0..seconds).try_for_each(|_| self.run(Duration::from_secs(1)).map(drop))
    }

    fn measure(&mut self, time: Duration) -> Result<Round> {
        let cpu_before = self.worker.cpu_seconds()?;
        let start = Instant::now();
        self.worker.order(time.as_secs_f64())?;
        // A peer's callers sleep between their tries, so its last jobs on one key are slow.
        let mut rate_in_time = None;
        if let Work::Job(_) = self.work {
            std::thread::sleep(time);
            rate_in_time = Some(self.sum_counts("GET")? / start.elapsed().as_secs_f64());
        }
        let locks = f64::from(self.worker.await_count(time)?);
        if let Work::Job(_) = self.work {
            let counted = self.sum_counts("GETDEL")?;
            if counted != locks {
                return Err(format!("{locks} jobs have counted to {counted}").into());
            }
        }
        let still_locked = self.keys()?;
        if locks == 0.0 {
            return Err("a round has had no lock".into());
        }
        // A late release goes on in the background. Its time belongs to the round.
        if still_locked > 0 {
            within(MAX_LAG, || self.keys().ok().filter(|keys| *keys == 0))
                .ok_or("a key stays locked")?;
        }
        let seconds = start.elapsed().as_secs_f64();
        let cpu_seconds = self.worker.cpu_seconds()? - cpu_before;
        let clients: f64 = self.server.info("clients", "connected_clients")?.parse()?;
        Ok(Round {
            locks_per_second: rate_in_time.unwrap_or(locks / seconds),
            cpu_us_per_lock: cpu_seconds * 1e6 / locks,
            // One client is this program.
            connections: clients - 1.0,
            still_locked: f64::from(still_locked),
        })
    }

    fn sum_counts(&mut self, read: &str) -> Result<f64> {
        Ok(self.server.call(&["EVAL", SUM_COUNTS, "0", read])?.parse()?)
    }

    fn keys(&mut self) -> Result<u32> {
        Ok(self.server.call(&["DBSIZE"])?.parse()?)
    }
}
