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

/// Returns how long a test waits for a condition before it fails.
pub fn patience() -> Duration {
    Duration::from_secs(if is_under_valgrind() { 120 } else { 60 })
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

/// Checks that `round` does not wait for the cron of a server with `hz 1`. If it did, each round
/// would end a whole second after the one before. So one quicker round is proof, however slow a busy
/// machine makes the others.
pub fn check_without_cron(mut round: impl FnMut()) {
    round();
    until("a round ends before the next cron", || {
        let start = now();
        round();
        start.elapsed() < Duration::from_millis(900)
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
