//! The entries of the lease file that are in use, and their changes since the last store.

use crate::formats::lease_file::{ENTRY_WORDS, Entry};
use crate::locks::hold::EntryId;
use crate::time::BootTime;
use std::num::NonZeroU32;

/// The lists keep memory for this number of entries.
const KEPT: usize = 1_024;

/// Whether the server has a lease file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileState {
    /// The server needs none.
    #[default]
    Off,
    /// The caller stores each change.
    On,
    /// The server needs one, but has none. It neither grants locks nor extends leases.
    Missing,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    state: FileState,
    /// The number of entries, used or free.
    size: u32,
    free: Vec<EntryId>,
    pub(super) written: Vec<(EntryId, [u64; ENTRY_WORDS])>,
    cleared: Vec<EntryId>,
    /// The latest end among the written entries that exclude more than the disk may know.
    pub(super) promised: BootTime,
    pub(super) is_due: bool,
}

impl Ledger {
    /// Returns the ledger of an empty file.
    pub fn new(state: FileState) -> Self {
        Self { state, ..Self::default() }
    }

    pub fn state(&self) -> FileState {
        self.state
    }

    pub fn is_on(&self) -> bool {
        self.state == FileState::On
    }

    pub fn size(&self) -> u32 {
        self.size
    }

    pub fn used(&self) -> usize {
        self.size as usize - self.free.len() - self.cleared.len()
    }

    /// Writes an entry, into a free place if `id` is `None`. Does not call `entry` without a file.
    #[inline]
    pub fn write(&mut self, id: Option<EntryId>, entry: impl FnOnce() -> Entry) -> Option<EntryId> {
        if !self.is_on() {
            return None;
        }
        let id = id.or_else(|| self.free.pop()).or_else(|| {
            self.size += 1;
            NonZeroU32::new(self.size).map(EntryId)
        })?;
        self.written.push((id, entry().encode()));
        self.is_due = true;
        Some(id)
    }

    /// Records that an owner will rely on a written entry until this time.
    pub fn promise(&mut self, until: BootTime) {
        self.promised = self.promised.max(until);
    }

    pub fn clear(&mut self, id: Option<EntryId>) {
        if let Some(id) = id {
            self.cleared.push(id);
            self.is_due = true;
        }
    }

    /// Makes the next store happen even if no entry has changed.
    pub fn request_store(&mut self) {
        self.is_due = self.is_on();
    }

    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// Returns an entry that the caller must clear in the file. Only then is the entry reused.
    #[inline]
    pub(super) fn take_cleared(&mut self) -> Option<EntryId> {
        self.cleared.pop().inspect(|id| self.free.push(*id))
    }

    /// Forgets the changes, which the file has now.
    #[inline]
    pub(super) fn on_stored(&mut self) {
        self.written.clear();
        self.promised = BootTime::ZERO;
        self.is_due = false;
        if self.size as usize > KEPT {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        self.written.shrink_to(KEPT);
        self.cleared.shrink_to(KEPT);
        if self.used() == 0 {
            self.size = 0;
            self.free = Vec::new();
        }
    }
}
