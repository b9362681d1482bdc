//! A clock that keeps running while the machine is suspended, because leases on the server can
//! expire during that time.
//!
//! The clock of [`tokio::time`] stops while the machine is suspended, so this crate uses it only
//! for timers, and for the locks in memory.

use std::ops::Add;
use std::sync::LazyLock;
use std::time::Duration;

/// [`sleep_until`] reads the clock at least twice per second, so that it returns soon after a
/// suspended machine resumes.
const MAX_SLEEP: Duration = Duration::from_millis(500);
/// [`sleep_awake`] takes at least this many steps. A blocked thread can spoil only one at a time.
const STEPS: u32 = 4;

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
    use std::time::Instant;
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// A time that no test reaches.
pub(crate) const AGES: Duration = Duration::from_secs(1 << 30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Clock {
    System,
    /// The clock of tokio, which a unit test can pause and advance.
    Runtime,
}

impl Clock {
    pub fn now(self) -> BootTime {
        use tokio::time::Instant;
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        match self {
            Self::System => BootTime::now(),
            // Another runtime can be before `START`, so the time counts towards a later moment.
            Self::Runtime => BootTime(AGES * 2 - (*START + AGES - Instant::now()), self),
        }
    }

    /// Returns whether a test has paused or advanced this clock.
    #[expect(clippy::disallowed_methods, reason = "this is the clock module")]
    pub fn is_fake(self) -> bool {
        self == Self::Runtime && {
            let before = std::time::Instant::now();
            let time = tokio::time::Instant::now().into_std();
            time < before || time > std::time::Instant::now()
        }
    }
}

/// A time on a clock. That of the system counts from the boot, or on Windows from its first use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct BootTime(pub Duration, pub Clock);

impl BootTime {
    /// Returns the time of the system's clock.
    pub fn now() -> Self {
        #[cfg(test)]
        if let Some(time) = crate::puppet::clock::read() {
            return Self(time, Clock::System);
        }
        Self(read_clock(), Clock::System)
    }

    /// Returns the time from now until `self`, or zero if `self` has passed.
    pub fn left(self) -> Duration {
        self.0.saturating_sub(self.1.now().0)
    }

    /// Returns whether this time has passed.
    pub fn is_over(self) -> bool {
        self.1.now() >= self
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time), self.1)
    }
}

/// Sleeps until `end`.
pub(crate) async fn sleep_until(end: BootTime) {
    while !end.is_over() {
        tokio::time::sleep(end.left().min(MAX_SLEEP)).await;
    }
}

/// Sleeps until `end`, which may move later meanwhile. Use it to wait for a server.
///
/// A blocked thread or a stopped process neither sends nor reads, and its timers may fire before it
/// has caught up. So a step of this sleep counts only for its planned length.
pub(crate) async fn sleep_awake(end: impl Fn() -> BootTime) {
    let mut known_end = end();
    let mut left = known_end.left();
    let step = (left / STEPS).clamp(Duration::from_millis(1), MAX_SLEEP);
    while !left.is_zero() {
        tokio::time::sleep(step.min(left)).await;
        left = left.saturating_sub(step);
        let new_end = end();
        if new_end > known_end {
            known_end = new_end;
            left = new_end.left().max(step * (STEPS - 1));
        }
    }
}

/// Returns `None` if `future` takes longer than `limit`, as [`sleep_awake`] counts it.
pub(crate) async fn timeout_awake<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let end = BootTime::now() + limit;
    tokio::select! {
        biased;
        output = future => Some(output),
        () = sleep_awake(|| end) => None,
    }
}

/// Converts a duration to milliseconds, the unit of the lock commands. An endless one leaves room
/// for additions.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 2)
}
