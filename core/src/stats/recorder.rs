//! Turns the beginning and the end of each hold and each wait into the figures of its family.

use super::families::{Families, GaugeId};
use super::figures::Figures;
use super::names::shorten;
use super::stopwatch::Stopwatch;
use crate::containers::bytes::Bytes;
use crate::locks::hold::{EndReason, Hold};
use crate::locks::table::KeyRef;
use crate::time::BootTime;
use std::cmp::Reverse;

/// How a hold begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldStart {
    /// A request found the lock free.
    AtOnce,
    /// A waiter gets the lock.
    Wait {
        waited_us: u64,
        /// Whether a connection waits for the token.
        has_connection: bool,
    },
    /// The hold comes from a master, a file or a note.
    Copy,
}

/// A wait for one key that has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndedWait {
    pub gauge: GaugeId,
    pub began: BootTime,
    pub has_given_up: bool,
}

/// One row of LOCK.STATS.
#[derive(Clone, Debug)]
pub struct FamilyInfo<'a> {
    /// The number of the database.
    pub db: u32,
    /// The name of the family.
    pub name: &'a [u8],
    /// The number of live holds.
    pub holders: u64,
    /// The number of waiters.
    pub waiters: u64,
    /// The total time spent waiting, including the time of the present waiters.
    pub wait_sum_us: u64,
    /// The largest age of a lock's newest hold, among the locks that have waiters now.
    pub blocking_hold_us: u64,
    /// Whether the name is one of the operator's patterns.
    pub is_pattern: bool,
    /// The counters and durations.
    pub figures: &'a Figures,
}

/// The time that the figures cover.
#[derive(Clone, Copy, Debug)]
pub struct Period {
    /// When the figures began.
    pub began: BootTime,
    /// Why they began: `start`, `promotion`, `reset` or `patterns`.
    pub cause: &'static str,
}

#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// The time of the current event.
    pub now: BootTime,
    /// `None` until the figures begin.
    pub period: Option<Period>,
    families: Families,
}

impl Recorder {
    /// Counts a live hold, and returns its stopwatch.
    pub fn begin_hold(&mut self, at: &KeyRef<'_>, source: HoldStart) -> Option<Stopwatch> {
        let id = self.families.find(at.db, at.key)?;
        let (gauge, figures) = self.families.get(id)?;
        gauge.holders += 1;
        let stopwatch = Stopwatch::new(id, self.now)?;
        match source {
            HoldStart::AtOnce => figures.grants += 1,
            HoldStart::Wait { has_connection: true, .. } => count_grant_after_wait(figures),
            // The client may have left or died, so the grant counts when the client claims it.
            HoldStart::Wait { has_connection: false, .. } => {
                return Some(stopwatch.with_claim(false));
            }
            HoldStart::Copy => return Some(stopwatch.of_copy()),
        }
        Some(stopwatch)
    }

    /// Counts a request with which an owner has extended or claimed its hold.
    pub fn renew_hold(&mut self, hold: &mut Hold) {
        if let Some(stopwatch) = hold.stopwatch
            && let Some((_, figures)) = self.families.get(stopwatch.gauge())
        {
            match stopwatch.is_claimed() {
                true => figures.extensions += 1,
                false => count_grant_after_wait(figures),
            }
            hold.stopwatch = Some(stopwatch.with_claim(true));
        }
    }

    /// Counts the end of an owner's right to the lock, and removes the stopwatch.
    pub fn end_hold(&mut self, key: &[u8], hold: &mut Hold, reason: EndReason) {
        let Some(stopwatch) = hold.stopwatch.take() else { return };
        let Some((gauge, figures)) = self.families.get(stopwatch.gauge()) else { return };
        debug_assert!(gauge.holders > 0, "a hold has ended twice");
        gauge.holders = gauge.holders.saturating_sub(1);
        if !stopwatch.is_claimed() || reason == EndReason::Undelivered {
            figures.gave_up += 1;
            return;
        }
        let us = stopwatch.held_us(self.now, hold.until);
        figures.expired += u64::from(reason == EndReason::Expired);
        figures.holds.add(us);
        figures.keep_if_longest(us, key, &hold.owner);
    }

    /// Moves the live holds of a lock to the family that its key has now. Returns the cost, as the
    /// number of holds that [`Recorder::inspect_hold`] could handle in the same time.
    pub fn refile(&mut self, db: u32, key: &[u8], holds: &mut [Hold]) -> usize {
        if holds.iter().any(|hold| hold.stopwatch.is_some())
            && let Some(id) = self.families.find(db, key)
        {
            holds.iter_mut().for_each(|hold| self.move_hold(hold, id));
        }
        // Each pattern can read the whole key, and so does the rule for keys without a pattern.
        (self.patterns().len() + 1) * (shorten(key).len() + 32) / 128
    }

    fn move_hold(&mut self, hold: &mut Hold, id: GaugeId) {
        let Some(stopwatch) = hold.stopwatch else { return };
        if let Some((gauge, _)) = self.families.get(stopwatch.gauge()) {
            gauge.holders = gauge.holders.saturating_sub(1);
        }
        if let Some((gauge, _)) = self.families.get(id) {
            gauge.holders += 1;
        }
        hold.stopwatch = stopwatch.moved_to(id);
    }

    /// Compares a hold that has not ended yet with the longest hold of its family.
    pub fn inspect_hold(&mut self, key: &[u8], hold: &Hold) {
        if let Some(stopwatch) = hold.stopwatch.filter(|stopwatch| stopwatch.is_claimed())
            && let Some((_, figures)) = self.families.get(stopwatch.gauge())
        {
            figures.keep_if_longest(stopwatch.held_us(self.now, hold.until), key, &hold.owner);
        }
    }

    /// Counts a request that has failed without a wait.
    pub fn count_failed_try(&mut self, at: &KeyRef<'_>) {
        if let Some(id) = self.families.find(at.db, at.key)
            && let Some((_, figures)) = self.families.get(id)
        {
            figures.gave_up += 1;
        }
    }

    /// Counts a waiter for a key. `known` is the gauge of the other waiters. Returns the gauge.
    pub fn begin_wait(
        &mut self,
        db: u32,
        key: &[u8],
        known: Option<GaugeId>,
        began: BootTime,
    ) -> Option<GaugeId> {
        let id = known.or_else(|| self.families.find(db, key))?;
        let (gauge, figures) = self.families.get(id)?;
        gauge.waiters += 1;
        figures.wait_balance_us -= i128::from(began.us_since(BootTime::ZERO));
        Some(id)
    }

    pub fn end_wait(&mut self, wait: EndedWait) {
        let Some((gauge, figures)) = self.families.get(wait.gauge) else { return };
        debug_assert!(gauge.waiters > 0, "a wait has ended twice");
        gauge.waiters = gauge.waiters.saturating_sub(1);
        figures.wait_balance_us += i128::from(self.now.us_since(BootTime::ZERO));
        figures.waits.add(self.now.us_since(wait.began));
        figures.gave_up += u64::from(wait.has_given_up);
    }

    pub fn patterns(&self) -> &[Bytes] {
        &self.families.patterns
    }

    pub fn set_patterns(&mut self, patterns: &[Bytes]) {
        self.families.patterns = patterns.to_vec();
    }

    pub fn family_of(&self, db: u32, key: &[u8]) -> Bytes {
        self.families.name_of(db, key)
    }

    /// Forgets all but the present holders. The caller must count the present waiters again.
    pub fn clear(&mut self, cause: &'static str) {
        self.period = Some(Period { began: self.now, cause });
        self.families.clear();
    }

    /// Returns all families, sorted by total wait time, longest first. `wanted` has the holds of
    /// each lock with waiters.
    pub fn rows(&self, now: BootTime, wanted: &[&[Hold]]) -> Vec<FamilyInfo<'_>> {
        let mut rows = Vec::new();
        for family in &self.families.all {
            rows.push(FamilyInfo {
                db: family.db,
                name: &family.name,
                holders: 0,
                waiters: 0,
                wait_sum_us: 0,
                blocking_hold_us: 0,
                is_pattern: self.families.is_pattern(&family.name),
                figures: &family.figures,
            });
        }
        for holds in wanted {
            if let Some((index, us)) = self.newest_hold(now, holds) {
                rows[index].blocking_hold_us = rows[index].blocking_hold_us.max(us);
            }
        }
        for gauge in &self.families.gauges {
            if let Some(index) = gauge.family {
                rows[usize::from(index)].holders += gauge.holders;
                rows[usize::from(index)].waiters += gauge.waiters;
            }
        }
        // A family is empty if its holders have moved to another family.
        rows.retain(|row| row.holders > 0 || row.waiters > 0 || !row.figures.is_empty());
        for row in &mut rows {
            let present = i128::from(row.waiters) * i128::from(now.us_since(BootTime::ZERO));
            let sum = (row.figures.wait_balance_us + present).max(0);
            row.wait_sum_us = u64::try_from(sum).unwrap_or(u64::MAX);
        }
        rows.sort_by_key(|row| {
            Reverse((row.wait_sum_us, row.figures.gave_up, row.figures.holds.sum_us()))
        });
        rows
    }

    /// Returns the index of the family, and the age of the newest hold. The oldest hold would make
    /// a semaphore look stuck while its other permits change hands.
    fn newest_hold(&self, now: BootTime, holds: &[Hold]) -> Option<(usize, u64)> {
        let age = |hold: &Hold| {
            hold.stopwatch.map(|stopwatch| (stopwatch, stopwatch.held_us(now, hold.until)))
        };
        let (stopwatch, us) = holds.iter().filter_map(age).min_by_key(|(_, us)| *us)?;
        let index = self.families.gauges.get(usize::from(stopwatch.gauge().0))?.family?;
        Some((index.into(), us))
    }
}

fn count_grant_after_wait(figures: &mut Figures) {
    figures.grants += 1;
    figures.waited += 1;
}
