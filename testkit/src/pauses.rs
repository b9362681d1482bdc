//! Pauses servers at random moments, as an overloaded machine does. This finds tests that depend
//! on time.
//!
//! ```sh
//! REDISLOCK_TEST_PAUSE_EVERY_MS=10000 make test
//! ```
//!
//! The value is the average time for which a server runs between two pauses.

use super::process::Pauser;
use super::{Process, pass};
use std::time::Duration;

/// The length of a pause. It is longer than a master waits for a confirmation, but is no stall.
const PAUSE: Duration = Duration::from_millis(1_500);

const VARIABLE: &str = "REDISLOCK_TEST_PAUSE_EVERY_MS";

/// A server needs about this time to start.
const MIN_FIRST_RUN: Duration = Duration::from_millis(10);

/// Pauses a server now and then until it ends, if the environment asks for pauses.
pub(crate) fn start(server: &Process) {
    if let Some(period) = period() {
        let pauser = server.pauser();
        std::thread::spawn(move || pause_until_end(&pauser, period));
    }
}

fn period() -> Option<Duration> {
    let text = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty())?;
    let period_ms = text.parse().ok().filter(|&period_ms| period_ms > 0);
    let period_ms = period_ms.unwrap_or_else(|| panic!("{VARIABLE} is no positive number: {text}"));
    Some(Duration::from_millis(period_ms))
}

fn pause_until_end(pauser: &Pauser, period: Duration) {
    pass(first_run(period));
    while pauser.pause(PAUSE) {
        // The server runs for at least half a period, so two pauses do not join into a stall.
        pass(period.mul_f64(0.5 + fastrand::f64()));
    }
}

/// Returns the time before the first pause. Most servers live for much less than a period, so each
/// order of magnitude is equally likely.
fn first_run(period: Duration) -> Duration {
    let max_factor = period.div_duration_f64(MIN_FIRST_RUN);
    MIN_FIRST_RUN.mul_f64(max_factor.powf(fastrand::f64()))
}
