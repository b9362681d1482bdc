//! Code shared by the tests.

pub mod disk;
pub mod naive;
pub mod request;
pub mod server;

use redis_lock_core::{BootTime, ClientId, Now, WallTime};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Returns the clocks of a machine that has run for `ms` milliseconds.
pub const fn at(ms: u64) -> Now {
    Now {
        boot: BootTime::from_ns(ms * 1_000_000),
        wall: WallTime::from_unix_ms(1_800_000_000_000 + ms),
    }
}

pub fn client_id(number: u64) -> ClientId {
    ClientId::new(number).expect("connections are counted from one")
}

/// Returns the CPU time of this thread. Unlike elapsed time, CPU time hardly depends on other
/// tests and programs.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("a time since the thread started")
}

/// Returns the value of an environment variable, such as `SEED`.
pub fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Runs a simulation with each seed, or only with `SEED`. After a failure, prints the command that
/// repeats it. `test` is a filter that selects only the calling test. `make test-release` gets
/// fresh seeds by setting `SEED_OFFSET`.
pub fn for_each_seed(test: &str, seeds: std::ops::Range<u64>, mut simulate: impl FnMut(u64)) {
    let offset = variable("SEED_OFFSET").unwrap_or(0);
    let seeds = seeds.start + offset..seeds.end + offset;
    for seed in variable("SEED").map_or(seeds, |seed| seed..seed + 1) {
        let run = std::panic::AssertUnwindSafe(|| simulate(seed));
        assert!(
            std::panic::catch_unwind(run).is_ok(),
            "Replay: SEED={seed} cargo test -p redis-lock-core --test engine -- --nocapture {test}"
        );
    }
}
