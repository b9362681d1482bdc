//! Functions that wait for a condition, with a time limit.

#![allow(clippy::disallowed_methods, reason = "tests measure time from outside the module")]

use std::time::{Duration, Instant};

/// The time between two checks of a condition.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(10);

/// Returns whether the tests were started by `make test-valgrind`. Under valgrind, a server is
/// slow, and reports leaks only after a normal exit.
pub fn is_under_valgrind() -> bool {
    std::env::var_os("UNDER_VALGRIND").is_some()
}

/// Returns how long a test waits for a condition before it fails. This is less than the usual
/// lease of a minute, whose expiry would free a lock that the module has failed to free.
pub fn patience() -> Duration {
    Duration::from_secs(if is_under_valgrind() { 120 } else { 50 })
}

pub fn now() -> Instant {
    Instant::now()
}

/// Calls `ask` until it returns `Some`. Panics if `ask` still returns `None` after [`patience`].
pub fn eventually<T>(condition: &str, ask: impl FnMut() -> Option<T>) -> T {
    within(patience(), ask).unwrap_or_else(|| panic!("{condition}: not within {:?}", patience()))
}

/// Like [`eventually`], for a condition without a value.
pub fn until(condition: &str, mut is_met: impl FnMut() -> bool) {
    eventually(condition, || is_met().then_some(()));
}

/// Repeats `is_in_time` until it has returned true `count` times in a row. A busy machine can delay
/// any round, and chance can speed up a single one. This is only for checks of speed: a round must
/// panic at a wrong result.
pub fn in_a_row(count: usize, condition: &str, mut is_in_time: impl FnMut() -> bool) {
    let mut streak = 0;
    until(condition, || {
        streak = if is_in_time() { streak + 1 } else { 0 };
        streak == count
    });
}

/// Checks that `round` does not wait for a cron that runs once a second, as with `hz 1`. If it did,
/// each round would end a whole second after the one before.
pub fn check_without_cron(mut round: impl FnMut()) {
    in_a_row(3, "three rounds in a row end before the next cron", || {
        let start = now();
        round();
        start.elapsed() < Duration::from_millis(500)
    });
}

/// Calls `ask` until it returns `Some`, for at most `patience`.
pub fn within<T>(patience: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let start = now();
    loop {
        let value = ask();
        let waited = start.elapsed();
        if value.is_some() || waited >= patience {
            return value;
        }
        // During a long wait, check less often, to leave more CPU time for the servers.
        pass((waited / 16).clamp(MIN_PAUSE, MAX_PAUSE));
    }
}

/// Sleeps for the duration `time`, for example before a random fault. To wait for a condition, use
/// [`eventually`].
pub fn pass(time: Duration) {
    std::thread::sleep(time);
}
