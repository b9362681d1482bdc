//! The gap of the lease file: how long all keys wait after a crash of the machine.
//!
//! Before a client hears of a lease, the disk has its entry, or a gap that outlasts it. A usual lease
//! raises the gap, so that the next ones need no fsync. A rare long lease gets its own fsync
//! instead, so that it delays only its own key.

use crate::time::{BootTime, Millis};

/// A lease of class `n` lasts for at most 2^n ms. Up to this class, which is 65 s, a lease is usual.
const LAST_USUAL: usize = 16;
/// A longer lease is usual if its class has had more leases than this in the current period.
const MAX_RARE: u32 = 60;
/// After each period, the gap falls to what the leases of that period have needed.
const PERIOD: Millis = Millis::new(60_000);
/// Shorter leases count as this long, so that few of them raise the gap.
const SHORTEST: Millis = Millis::new(1_000);

#[derive(Debug)]
pub(crate) struct Gap {
    length: Millis,
    /// The number of leases of each class in the current period.
    leases: [u32; u64::BITS as usize],
    period_end: BootTime,
    /// The latest end of a lease whose entry the disk may lack.
    unsynced_end: BootTime,
}

impl Default for Gap {
    fn default() -> Self {
        Self::new(BootTime::ZERO)
    }
}

impl Gap {
    /// Returns the gap of a file whose entries are all on the disk.
    pub fn new(now: BootTime) -> Self {
        Self {
            length: Millis::ZERO,
            leases: [0; _],
            period_end: now.after(PERIOD),
            unsynced_end: BootTime::ZERO,
        }
    }

    pub fn length(&self) -> Millis {
        self.length
    }

    /// Counts a lease. Returns whether it needs an fsync of its entry and of the gap.
    #[inline]
    pub fn add(&mut self, now: BootTime, end: BootTime) -> bool {
        let lease = now.until(end).max(SHORTEST).get();
        let class = lease.next_power_of_two().ilog2() as usize;
        self.leases[class] = self.leases[class].saturating_add(1);
        if lease <= self.length.get() {
            self.unsynced_end = self.unsynced_end.max(end);
            return false;
        }
        if self.is_usual(class) {
            // With the margin, leases that grow slowly cause few fsyncs.
            self.length = Millis::new((lease + lease / 8).min(1 << class));
        }
        self.unsynced_end = BootTime::ZERO;
        true
    }

    /// Lets the gap fall at the end of a period. Returns whether the entries need an fsync before
    /// the file gets the new gap.
    pub fn review(&mut self, now: BootTime) -> bool {
        if now < self.period_end {
            return false;
        }
        let longest = (0..self.leases.len()).rfind(|class| self.is_usual(*class));
        let length = self.length.min(longest.map_or(Millis::ZERO, |class| Millis::new(1 << class)));
        let needs_sync = now.after(length) < self.unsynced_end;
        let unsynced_end = if needs_sync { BootTime::ZERO } else { self.unsynced_end };
        *self = Self { length, unsynced_end, ..Self::new(now) };
        needs_sync
    }

    fn is_usual(&self, class: usize) -> bool {
        self.leases[class] > if class <= LAST_USUAL { 0 } else { MAX_RARE }
    }
}
