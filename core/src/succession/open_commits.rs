//! The keys whose hold a commit has ended before all counted replicas have its writes.
//!
//! The next holder reads those writes. By default, a replica that has its hold also has the writes.
//! But with confirmed grants, a note can bring the hold to a replica that lacks them. So the grant of
//! such a key waits for all counted replicas, even if the commit's client has gone.

use crate::containers::bytes::hash;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct OpenCommits {
    /// The offset of the latest commit for the hash of each key. It is unknown until the next report.
    /// If two keys share a hash, a grant only waits longer.
    offsets: BTreeMap<u32, Option<u64>>,
}

impl OpenCommits {
    pub fn add(&mut self, key: &[u8]) {
        self.offsets.insert(hash(key), None);
    }

    pub fn has(&self, key: &[u8]) -> bool {
        !self.offsets.is_empty() && self.offsets.contains_key(&hash(key))
    }

    /// The master is at `sent`, and all counted replicas have reached `by_all`.
    pub fn on_report(&mut self, sent: u64, by_all: Option<u64>) {
        self.offsets.retain(|_, offset| by_all < Some(*offset.get_or_insert(sent)));
    }
}
