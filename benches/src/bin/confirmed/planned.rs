//! Measures for how long `redis-lock failover` holds back the writes of a client.

use crate::events::ADVISED_DOWN_AFTER_MS;
use crate::site::{self, Site};
use crate::{Arguments, percentile};
use redis_lock_bench::{Connection, Result};
use redis_lock_testkit::everyday::Operator;
use std::thread;
use std::time::{Duration, Instant};

const WRITE_PERIOD: Duration = Duration::from_millis(2);
/// Ends the writer if the failover has not closed its connection.
const MAX_WRITES: usize = 30_000;

pub fn print(arguments: &Arguments) -> Result<()> {
    let pauses_s =
        (0..arguments.repeats).map(|_| measure(arguments)).collect::<Result<Vec<_>>>()?;
    let [median, longest] = [50, 100].map(|it| percentile(it, pauses_s.iter().copied()));
    println!("| failovers | median pause, s | longest pause, s |\n|---:|---:|---:|");
    println!("| {} | {median:.2} | {longest:.2} |", pauses_s.len());
    Ok(())
}

fn measure(arguments: &Arguments) -> Result<f64> {
    let mut site = Site::form(&site::config(&arguments.server, &arguments.module, &[])?)?;
    site.start_sentinels(&arguments.server, ADVISED_DOWN_AFTER_MS);
    let connection = site.connect(0)?;
    let writer = thread::spawn(|| longest_write(connection));
    site.pause_and_fail_over(0);
    Ok(writer.join().map_err(|_| "the writer has panicked")?.as_secs_f64())
}

/// Writes until the first error. The write that the pause has held back ends with that error.
fn longest_write(mut connection: Connection) -> Duration {
    let mut longest = Duration::ZERO;
    for _ in 0..MAX_WRITES {
        let start = Instant::now();
        let reply = connection.call(&["INCR", "count"]);
        longest = longest.max(start.elapsed());
        if reply.is_err() {
            break;
        }
        thread::sleep(WRITE_PERIOD);
    }
    longest
}
