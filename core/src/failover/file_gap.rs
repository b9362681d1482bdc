//! Rule 2: the file of a running server contains the gap that the server will have after a crash.
//!
//! A crash leaves no time to write anything, so the gap must be there before a lease leaves the server.
//! The file has a duration, which begins at the next start. It therefore stays true without a rewrite.
//!
//! The gap in the file outlasts the server's own gap, its notes, and each hold that it has stored.
//! The gap is longer than necessary, because each write of the file stops the server for an fsync.

use super::group::Group;
use crate::formats::messages::Status;
use crate::time::{BootTime, Millis};

/// The shortest gap in the file, so that usual leases cause no write.
const MIN_GAP: Millis = Millis::new(60_000);

#[derive(Debug)]
pub(crate) struct FileGap {
    /// The content of the file, or `None` before the first write.
    written: Option<Status>,
    /// The longest lease that the server can store without rewriting the file. It never exceeds
    /// the gap in `written`.
    allowance: Millis,
    /// The latest time at which a lease has needed about as much as `allowance`.
    needed_at: BootTime,
    /// Holds that end by this time need no review. If the server keeps no file, no hold needs a
    /// review.
    allowed_until: BootTime,
}

impl Default for FileGap {
    /// Returns the state of a server without confirmed grants, which keeps no file.
    fn default() -> Self {
        Self { allowed_until: BootTime::MAX, ..Self::unwritten() }
    }
}

impl FileGap {
    /// Returns the initial state of a server with confirmed grants. It assumes nothing about the
    /// content of the file, so the next `review` demands a write.
    pub fn unwritten() -> Self {
        Self {
            written: None,
            allowance: Millis::ZERO,
            needed_at: BootTime::ZERO,
            allowed_until: BootTime::ZERO,
        }
    }

    pub fn written(&self) -> Option<Status> {
        self.written
    }

    /// Returns whether the file is certainly long enough for holds that end by `last_end`. Each
    /// engine step asks this, so it is one comparison.
    pub fn allows(&self, last_end: BootTime) -> bool {
        last_end <= self.allowed_until
    }

    /// Returns whether the file must be written. All holds and notes of the server end by `last_end`.
    pub fn review(
        &mut self,
        now: BootTime,
        own: Status,
        last_end: BootTime,
        longest_lease: Millis,
    ) -> bool {
        if self.allowed_until == BootTime::MAX {
            return false;
        }
        self.review_allowance(now, own.group, now.until(last_end), longest_lease);
        let wanted = Status { gap_ms: own.gap_ms.max(self.allowance.get()), ..own };
        // A short gap is unsafe. A long one only delays grants after a crash, so it is tolerated up
        // to twice the need.
        let is_due = self.written.is_none_or(|written| {
            written.group != wanted.group
                || written.gap_ms < wanted.gap_ms
                || written.gap_ms > wanted.gap_ms.saturating_mul(2)
        });
        if is_due {
            self.written = Some(wanted);
        }
        self.allowed_until = now.after(self.allowance);
        debug_assert!(self.allows(last_end), "a hold outlasts the gap in the file");
        debug_assert!(self.written.is_some_and(|it| it.group == own.group), "the group is old");
        debug_assert!(self.written.is_some_and(|it| it.gap_ms >= own.gap_ms), "the gap is short");
        is_due
    }

    /// Panics if the server can store a lease that outlasts the gap in the file.
    pub fn check(&self) {
        let gap_ms = self.written.map_or(0, |it| it.gap_ms);
        assert!(self.allowance.get() <= gap_ms, "the allowance outlasts the gap in the file");
    }

    fn review_allowance(&mut self, now: BootTime, group: Group, lease: Millis, longest: Millis) {
        // A new server that has had no lock writes no gap, so that a restart does not delay the
        // first start of its group.
        let is_unused = group == Group::New && lease == Millis::ZERO;
        let least = if is_unused { Millis::ZERO } else { MIN_GAP.min(longest) }.max(lease);
        let generous = Millis::new(lease.get().saturating_mul(2)).min(longest).max(least);
        let half = Millis::new(self.allowance.get() / 2);
        if generous >= half {
            self.needed_at = now;
        }
        // The allowance shrinks only after a delay, so that a recurring job with a long lease does
        // not cause a write each time.
        if least > self.allowance || now > self.needed_at.after(half) {
            self.allowance = generous;
        }
    }
}
