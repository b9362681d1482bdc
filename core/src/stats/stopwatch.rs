//! The eight bytes with which LOCK.STATS measures a hold.

use super::families::GaugeId;
use crate::time::BootTime;
use std::num::NonZeroU64;

/// The gauge of a live hold, the time at which the hold began, and three facts that the figures
/// need. All share eight bytes, because a server can have millions of holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Stopwatch(NonZeroU64);

impl Stopwatch {
    /// The time is in microseconds, so it wraps after four years.
    const TIME_BITS: u32 = 47;
    const TIME: u64 = (1 << Self::TIME_BITS) - 1;
    /// The gauge's number plus one, so that the whole is never zero.
    const GAUGE: u64 = ((1 << 14) - 1) << Self::TIME_BITS;
    /// Set if the hold is older than its stopwatch, because it comes from a master or a file.
    const COPY: u64 = 1 << 61;
    /// Set while the owner wants the hold to end with its lease.
    const PLANNED_END: u64 = 1 << 62;
    /// Set while a waiter with QUEUE has the lock, but has not repeated its request.
    const UNCLAIMED: u64 = 1 << 63;

    pub(super) fn new(gauge: GaugeId, began: BootTime) -> Option<Self> {
        Self::with_gauge(began.us_since(BootTime::ZERO) & Self::TIME, gauge)
    }

    fn with_gauge(bits: u64, gauge: GaugeId) -> Option<Self> {
        let gauge = (u64::from(gauge.0) + 1) << Self::TIME_BITS;
        NonZeroU64::new(bits & !Self::GAUGE | gauge).map(Self)
    }

    fn has(self, flag: u64) -> bool {
        self.0.get() & flag != 0
    }

    fn with(self, flag: u64, is_set: bool) -> Self {
        let bits = if is_set { self.0.get() | flag } else { self.0.get() & !flag };
        NonZeroU64::new(bits).map_or(self, Self)
    }

    pub(super) fn gauge(self) -> GaugeId {
        GaugeId((((self.0.get() & Self::GAUGE) >> Self::TIME_BITS) as u16).wrapping_sub(1))
    }

    pub(super) fn moved_to(self, gauge: GaugeId) -> Option<Self> {
        Self::with_gauge(self.0.get(), gauge)
    }

    pub(super) fn is_claimed(self) -> bool {
        !self.has(Self::UNCLAIMED)
    }

    pub(super) fn with_claim(self, is_claimed: bool) -> Self {
        self.with(Self::UNCLAIMED, !is_claimed)
    }

    pub fn is_copy(self) -> bool {
        self.has(Self::COPY)
    }

    pub(super) fn of_copy(self) -> Self {
        self.with(Self::COPY, true)
    }

    pub fn has_planned_end(self) -> bool {
        self.has(Self::PLANNED_END)
    }

    pub fn with_planned_end(self, is_planned: bool) -> Self {
        self.with(Self::PLANNED_END, is_planned)
    }

    pub fn age_us(self, now: BootTime) -> u64 {
        now.us_since(BootTime::ZERO).wrapping_sub(self.0.get()) & Self::TIME
    }

    /// Returns how long the hold has lasted. The engine can notice an expiry late.
    pub(super) fn held_us(self, now: BootTime, until: BootTime) -> u64 {
        self.age_us(now).saturating_sub(now.us_since(until))
    }
}
