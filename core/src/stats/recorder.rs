//! Turns the beginning and the end of each hold and each wait into the figures of its family.

use super::families::{Families, TallyId};
use super::figures::Figures;
use super::mark::Mark;
use super::names::shorten;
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
    pub tally: TallyId,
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
    /// The longest time since the last grant, among the held locks that have waiters now.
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
    /// Counts a live hold, and returns its mark.
    pub fn begin_hold(&mut self, at: &KeyRef<'_>, source: HoldStart) -> Option<Mark> {
        let id = self.families.find(at.db, at.key)?;
        let (tally, figures) = self.families.get(id)?;
        tally.holders += 1;
        match source {
            HoldStart::AtOnce => figures.grants += 1,
            HoldStart::Wait { has_connection: true, .. } => count_grant_after_wait(figures),
            // The client may have left or died, so the grant counts when the client claims it.
            HoldStart::Wait { has_connection: false, .. } => return Mark::new(id, self.now, false),
            HoldStart::Copy => {}
        }
        Mark::new(id, self.now, true)
    }

    /// Counts a request with which an owner has extended or claimed its hold.
    pub fn renew_hold(&mut self, hold: &mut Hold) {
        if let Some(mark) = hold.mark
            && let Some((_, figures)) = self.families.get(mark.tally())
        {
            match mark.is_claimed() {
                true => figures.extensions += 1,
                false => count_grant_after_wait(figures),
            }
            hold.mark = mark.claimed();
        }
    }

    /// Counts the end of an owner's right to the lock, and removes the mark.
    pub fn end_hold(&mut self, key: &[u8], hold: &mut Hold, reason: EndReason) {
        let Some(mark) = hold.mark.take() else { return };
        let Some((tally, figures)) = self.families.get(mark.tally()) else { return };
        debug_assert!(tally.holders > 0, "a hold has ended twice");
        tally.holders = tally.holders.saturating_sub(1);
        if !mark.is_claimed() || reason == EndReason::Undelivered {
            figures.gave_up += 1;
            return;
        }
        let us = mark.held_us(self.now, hold.until);
        figures.expired += u64::from(reason == EndReason::Expired);
        figures.holds.add(us);
        figures.keep_if_longest(us, key, &hold.owner);
    }

    /// Moves the live holds of a lock to the family that its key has now. Returns the cost, as the
    /// number of holds that [`Recorder::inspect_hold`] could handle in the same time.
    pub fn refile(&mut self, db: u32, key: &[u8], holds: &mut [Hold]) -> usize {
        if holds.iter().any(|hold| hold.mark.is_some())
            && let Some(id) = self.families.find(db, key)
        {
            holds.iter_mut().for_each(|hold| self.move_hold(hold, id));
        }
        // Each pattern can read the whole key, and so does the rule for keys without a pattern.
        (self.patterns().len() + 1) * (shorten(key).len() + 32) / 128
    }

    fn move_hold(&mut self, hold: &mut Hold, id: TallyId) {
        let Some(mark) = hold.mark else { return };
        if let Some((tally, _)) = self.families.get(mark.tally()) {
            tally.holders = tally.holders.saturating_sub(1);
        }
        if let Some((tally, _)) = self.families.get(id) {
            tally.holders += 1;
        }
        hold.mark = mark.moved_to(id);
    }

    /// Compares a hold that has not ended yet with the longest hold of its family.
    pub fn inspect_hold(&mut self, key: &[u8], hold: &Hold) {
        if let Some(mark) = hold.mark.filter(|mark| mark.is_claimed())
            && let Some((_, figures)) = self.families.get(mark.tally())
        {
            figures.keep_if_longest(mark.held_us(self.now, hold.until), key, &hold.owner);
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

    /// Counts a waiter for a key. `known` is the tally of the other waiters. Returns the tally.
    pub fn begin_wait(
        &mut self,
        db: u32,
        key: &[u8],
        known: Option<TallyId>,
        began: BootTime,
    ) -> Option<TallyId> {
        let id = known.or_else(|| self.families.find(db, key))?;
        let (tally, figures) = self.families.get(id)?;
        tally.waiters += 1;
        figures.wait_balance_us -= i128::from(began.us_since(BootTime::ZERO));
        Some(id)
    }

    pub fn end_wait(&mut self, wait: EndedWait) {
        let Some((tally, figures)) = self.families.get(wait.tally) else { return };
        debug_assert!(tally.waiters > 0, "a wait has ended twice");
        tally.waiters = tally.waiters.saturating_sub(1);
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
        for tally in &self.families.tallies {
            if let Some(index) = tally.family {
                rows[usize::from(index)].holders += tally.holders;
                rows[usize::from(index)].waiters += tally.waiters;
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
        let age = |hold: &Hold| hold.mark.map(|mark| (mark, mark.held_us(now, hold.until)));
        let (mark, us) = holds.iter().filter_map(age).min_by_key(|(_, us)| *us)?;
        let index = self.families.tallies.get(usize::from(mark.tally().0))?.family?;
        Some((index.into(), us))
    }
}

fn count_grant_after_wait(figures: &mut Figures) {
    figures.grants += 1;
    figures.waited += 1;
}
