//! The eight bytes with which LOCK.STATS measures a hold.

use super::families::GaugeId;
use crate::time::BootTime;
use std::num::NonZeroU64;

/// The gauge of a live hold, the time at which the hold began, and whether the owner knows of the
/// hold. All three values share eight bytes, because a server can have millions of holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Stopwatch(NonZeroU64);

impl Stopwatch {
    /// The time has 48 bits of microseconds, so it wraps after eight years.
    const TIME: u64 = (1 << 48) - 1;
    /// Set while a waiter with QUEUE has the lock, but has not repeated its request.
    const UNCLAIMED: u64 = 1 << 63;

    pub(super) fn new(gauge: GaugeId, began: BootTime, is_claimed: bool) -> Option<Self> {
        let flag = if is_claimed { 0 } else { Self::UNCLAIMED };
        let time = began.us_since(BootTime::ZERO) & Self::TIME;
        NonZeroU64::new(flag | (u64::from(gauge.0) + 1) << 48 | time).map(Self)
    }

    pub(super) fn gauge(self) -> GaugeId {
        GaugeId((((self.0.get() & !Self::UNCLAIMED) >> 48) as u16).wrapping_sub(1))
    }

    pub(super) fn moved_to(self, gauge: GaugeId) -> Option<Self> {
        let kept = self.0.get() & (Self::UNCLAIMED | Self::TIME);
        NonZeroU64::new(kept | (u64::from(gauge.0) + 1) << 48).map(Self)
    }

    pub(super) fn is_claimed(self) -> bool {
        self.0.get() & Self::UNCLAIMED == 0
    }

    pub(super) fn claimed(self) -> Option<Self> {
        NonZeroU64::new(self.0.get() & !Self::UNCLAIMED).map(Self)
    }

    /// Returns how long the hold has lasted. The engine can notice an expiry late.
    pub(super) fn held_us(self, now: BootTime, until: BootTime) -> u64 {
        let age = now.us_since(BootTime::ZERO).wrapping_sub(self.0.get()) & Self::TIME;
        age.saturating_sub(now.us_since(until))
    }
}
