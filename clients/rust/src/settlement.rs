//! Whether the writes of a lock and its nested locks have a clear outcome.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[derive(Debug, Default)]
pub(crate) struct Settlement {
    /// Whether a write is unconfirmed or halted, and no guard or commit has worked since.
    is_unsettled: AtomicBool,
    /// The writes that were sent, and have no outcome yet.
    writes: AtomicUsize,
}

impl Settlement {
    pub fn set_unsettled(&self, is_unsettled: bool) {
        self.is_unsettled.store(is_unsettled, Ordering::SeqCst);
    }

    pub fn count(&self, is_sent: bool) {
        match is_sent {
            true => self.writes.fetch_add(1, Ordering::SeqCst),
            false => self.writes.fetch_sub(1, Ordering::SeqCst),
        };
    }

    /// Returns whether a loss would hide a write that may have run.
    pub fn is_open(&self) -> bool {
        // A write sets the flag before it leaves the count, so the count is read first.
        self.writes.load(Ordering::SeqCst) > 0 || self.is_unsettled.load(Ordering::SeqCst)
    }
}
