//! A clock that keeps running while the machine is suspended, because leases on the server can
//! expire during that time.
//!
//! The clock of [`tokio::time`] stops while the machine is suspended, so this crate uses it only
//! for timers.

use std::ops::Add;
use std::time::Duration;

/// [`sleep_until`] reads the clock at least twice per second, so that it returns soon after a
/// suspended machine resumes.
const MAX_SLEEP: Duration = Duration::from_millis(500);

#[cfg(unix)]
fn read_clock() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS, this clock keeps running while the machine sleeps.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    let now = clock_gettime(CLOCK);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// On Windows, `Instant` reads the performance counter, which includes the time of a sleep.
#[cfg(windows)]
#[expect(clippy::disallowed_methods, reason = "this is the clock module")]
fn read_clock() -> Duration {
    use std::sync::LazyLock;
    use std::time::Instant;
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// The time since the machine booted. On Windows, it counts from the first use of this clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct BootTime(pub Duration);

impl BootTime {
    /// Returns the current time.
    pub fn now() -> Self {
        #[cfg(test)]
        if let Some(time) = crate::puppet::clock::read() {
            return Self(time);
        }
        Self(read_clock())
    }

    /// Returns the time from now until `self`, or zero if `self` has passed.
    pub fn left(self) -> Duration {
        self.0.saturating_sub(Self::now().0)
    }

    /// Returns whether this time has passed.
    pub fn is_over(self) -> bool {
        Self::now() >= self
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

/// Sleeps until `end`.
pub(crate) async fn sleep_until(end: BootTime) {
    while !end.is_over() {
        tokio::time::sleep(end.left().min(MAX_SLEEP)).await;
    }
}

/// Converts a duration to milliseconds, the unit of the lock commands. An endless one leaves room
/// for additions.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 2)
}
