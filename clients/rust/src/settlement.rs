//! Whether the commits of a lock and its nested locks have a clear outcome.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[derive(Debug, Default)]
pub(crate) struct Settlement {
    /// Whether a commit is unconfirmed or halted, and no guard or commit has worked since.
    is_unsettled: AtomicBool,
    /// The commits that were sent, and have no outcome yet.
    commits: AtomicUsize,
}

impl Settlement {
    pub fn set_unsettled(&self, is_unsettled: bool) {
        self.is_unsettled.store(is_unsettled, Ordering::SeqCst);
    }

    pub fn count(&self, is_sent: bool) {
        match is_sent {
            true => self.commits.fetch_add(1, Ordering::SeqCst),
            false => self.commits.fetch_sub(1, Ordering::SeqCst),
        };
    }

    /// Returns whether a loss would hide a commit that may have run.
    pub fn is_open(&self) -> bool {
        // A commit sets the flag before it leaves the count, so the count is read first.
        self.commits.load(Ordering::SeqCst) > 0 || self.is_unsettled.load(Ordering::SeqCst)
    }
}
