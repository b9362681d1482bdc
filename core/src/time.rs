//! Clock readings and durations.

use serde::{Deserialize, Serialize};

/// A duration in whole milliseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Millis(u64);

impl Millis {
    /// A duration of zero.
    pub const ZERO: Self = Self(0);
    /// The longest duration that a client can set: ten years.
    pub const MAX: Self = Self(10 * 365 * 24 * 3_600_000);

    /// Returns a duration of `ms` milliseconds.
    pub const fn new(ms: u64) -> Self {
        Self(ms)
    }

    /// Returns the number of milliseconds.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the sum of two durations.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// Returns the difference of two durations, or zero if `other` is longer.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

/// A reading of the boot clock in nanoseconds. The boot clock never jumps, and it keeps running
/// while the machine is suspended.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct BootTime(u64);

const NS_PER_MS: u64 = 1_000_000;

impl BootTime {
    /// The start of the machine, which is never in the future.
    pub const ZERO: Self = Self(0);
    /// A time that never comes.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time `ns` nanoseconds after the machine started.
    pub const fn from_ns(ns: u64) -> Self {
        Self(ns)
    }

    /// Returns the nanoseconds since the machine started.
    pub const fn as_ns(self) -> u64 {
        self.0
    }

    /// Returns the time that is `duration` later.
    #[must_use]
    pub const fn after(self, duration: Millis) -> Self {
        Self(self.0.saturating_add(duration.0.saturating_mul(NS_PER_MS)))
    }

    /// Returns the time that is `duration` earlier, but not before the machine started.
    #[must_use]
    pub const fn before(self, duration: Millis) -> Self {
        Self(self.0.saturating_sub(duration.0.saturating_mul(NS_PER_MS)))
    }

    /// Returns the duration from `self` to `later`, rounded up to whole milliseconds. Returns zero
    /// if `later` is before `self`.
    pub const fn until(self, later: Self) -> Millis {
        Millis(later.0.saturating_sub(self.0).div_ceil(NS_PER_MS))
    }

    /// Returns the number of microseconds from `earlier` to `self`. Returns zero if `earlier` is
    /// after `self`.
    pub const fn us_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1_000
    }
}

/// A reading of the wall clock in nanoseconds since 1970. The wall clock can jump, so leases never
/// depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(u64);

impl WallTime {
    /// Returns the time `ns` nanoseconds after the start of 1970.
    pub const fn from_unix_ns(ns: u64) -> Self {
        Self(ns)
    }

    /// Returns the time `ms` milliseconds after the start of 1970.
    pub const fn from_unix_ms(ms: u64) -> Self {
        Self(ms.saturating_mul(NS_PER_MS))
    }

    /// Returns the nanoseconds since the start of 1970.
    pub const fn as_unix_ns(self) -> u64 {
        self.0
    }

    /// Returns the milliseconds since the start of 1970.
    pub const fn as_unix_ms(self) -> u64 {
        self.0 / NS_PER_MS
    }
}

/// The current time on the boot clock and on the wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// The boot clock, which leases, waits and the quarantine use.
    pub boot: BootTime,
    /// The wall clock, which fencing tokens use.
    pub wall: WallTime,
}
