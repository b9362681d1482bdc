//! LOCK.STATS.

use super::state::Engine;
use crate::containers::bytes::Bytes;
use crate::locks::hold::Hold;
use crate::locks::table::KeyRef;
use crate::stats::recorder::{FamilyInfo, Period};
use crate::time::BootTime;
use std::collections::BTreeSet;

/// An event that changes only the figures of LOCK.STATS.
#[derive(Clone, Copy, Debug)]
pub enum Stats<'a> {
    /// Resets the figures.
    Reset,
    /// Sets the operator's patterns. If the patterns have changed, resets the figures.
    Patterns(&'a [Bytes]),
    /// Searches the next slots of the lock table for long holds that have not ended yet.
    Inspect {
        /// The approximate number of holds to examine.
        max: u32,
    },
}

impl Engine {
    pub(super) fn change_stats(&mut self, event: Stats<'_>) {
        match event {
            Stats::Reset => self.begin_stats("reset"),
            Stats::Patterns(patterns) if patterns == self.out.stats.patterns() => {}
            Stats::Patterns(patterns) => {
                self.out.stats.set_patterns(patterns);
                self.begin_stats("patterns");
            }
            Stats::Inspect { max } => self.locks.inspect(max, &mut self.out.stats),
        }
    }

    /// Forgets the figures, and begins a new [`Period`].
    pub(super) fn begin_stats(&mut self, cause: &'static str) {
        self.out.stats.clear(cause);
        self.locks.begin_refiling();
        self.queues.count_all_waits(&mut self.out.stats);
    }

    /// Returns all families, sorted by total wait time, longest first. A replica has no families.
    pub fn families(&self, now: BootTime) -> Vec<FamilyInfo<'_>> {
        if self.role.is_master {
            self.out.stats.rows(now, &self.wanted_holds())
        } else {
            Vec::new()
        }
    }

    /// Returns the holds of each lock with waiters. Examines all waiters.
    fn wanted_holds(&self) -> Vec<&[Hold]> {
        let ids: BTreeSet<_> = self.queues.all_waiters().flat_map(|it| &it.queues).collect();
        let queues = ids.into_iter().filter_map(|&id| self.queues.queue(id));
        let keys = queues.map(|queue| KeyRef { db: queue.db, key: &queue.key, lock: queue.lock });
        keys.filter_map(|at| self.locks.under(&at)).map(|lock| &*lock.holds).collect()
    }

    /// Returns the name of the family that counts a key now.
    pub fn family_of(&self, db: u32, key: &[u8]) -> Bytes {
        self.out.stats.family_of(db, key)
    }

    /// Returns the time that the families cover, or `None` on a replica.
    pub fn stats_period(&self) -> Option<Period> {
        self.out.stats.period.filter(|_| self.role.is_master)
    }

    /// Panics if the families do not count exactly the holds and waiters that have a gauge.
    pub(super) fn check_stats(&self) {
        let rows = self.out.stats.rows(BootTime::ZERO, &[]);
        let holders: u64 = rows.iter().map(|row| row.holders).sum();
        assert_eq!(holders, self.locks.timed_holds(), "LOCK.STATS has wrong holders");
        if self.role.is_master {
            let waiters: u64 = rows.iter().map(|row| row.waiters).sum();
            assert_eq!(waiters, self.queues.counted_waits(), "LOCK.STATS has wrong waiters");
        }
    }
}
