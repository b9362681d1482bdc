//! Maintains the stopwatches with which LOCK.STATS measures holds.

use super::hold::{EndReason, Hold, Stage};
use super::store::{Inspection, Locks};
use super::table::{KeyRef, LockId};
use crate::certain::Certain;
use crate::stats::recorder::{HoldStart, Recorder};

impl Locks {
    /// Returns `hold` as the successor of the hold at `index`, with the fields that only this server has.
    pub(super) fn inherit(
        &mut self,
        at: &KeyRef<'_>,
        index: usize,
        mut hold: Hold,
        stats: &mut Recorder,
    ) -> Hold {
        let Some(lock) = at.lock.and_then(|id| self.table.get_mut(id)).certain() else {
            return hold;
        };
        let old = &mut lock.holds[index];
        match (old.stage(), hold.stage()) {
            (Stage::Live, Stage::Cooling) => stats.end_hold(at.key, old, EndReason::Outdated),
            (Stage::Cooling, Stage::Live) => old.stopwatch = stats.begin_hold(at, HoldStart::Copy),
            _ => {}
        }
        hold.stopwatch = old.stopwatch;
        hold.channel.clone_from(&old.channel);
        hold
    }

    pub fn count_renewal(&mut self, id: LockId, index: usize, stats: &mut Recorder) {
        if let Some(lock) = self.table.get_mut(id).certain() {
            stats.renew_hold(&mut lock.holds[index]);
        }
    }

    /// Lets the next round of [`Locks::inspect`] find the family of each hold again.
    pub fn begin_refiling(&mut self) {
        self.inspection = Inspection { next: 0, is_refiling: true };
    }

    /// Passes about `max` holds to `stats`, or fewer while it matches keys against patterns. After the last slot of the table, the next call starts
    /// again at the first slot.
    pub fn inspect(&mut self, max: u32, stats: &mut Recorder) {
        let mut left = max as usize;
        while left > 0 && self.inspection.next < self.table.slots() {
            // A shared lock can have thousands of holds.
            left = left.saturating_sub(self.inspect_slot(self.inspection.next, stats).max(1));
            self.inspection.next += 1;
        }
        if self.inspection.next >= self.table.slots() {
            self.inspection = Inspection { next: 0, is_refiling: false };
        }
    }

    /// Returns the cost of the work, counted in holds.
    fn inspect_slot(&mut self, slot: u32, stats: &mut Recorder) -> usize {
        let id = self.table.at(slot).map(|(id, _)| id);
        let Some(lock) = id.and_then(|id| self.table.get_mut(id)) else { return 0 };
        let mut cost = lock.holds.len();
        if self.inspection.is_refiling
            && let Some(db) = self.spaces.db_of(lock.space)
        {
            cost += stats.refile(db, &lock.key, &mut lock.holds);
        }
        lock.holds.iter().for_each(|hold| stats.inspect_hold(&lock.key, hold));
        cost
    }

    pub fn timed_holds(&self) -> u64 {
        let holds = self.table.iter().flat_map(|(_, lock)| lock.holds.iter());
        let timed = holds.filter(|hold| hold.stopwatch.is_some());
        timed.inspect(|hold| assert_eq!(hold.stage(), Stage::Live, "{hold:?}")).count() as u64
    }
}
