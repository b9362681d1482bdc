//! An index by hash, designed for lookups that usually find nothing.

use std::collections::BTreeSet;

const BUCKETS: usize = 16_384;

/// Returns the index of a hash's counter in [`Index::counts`]. The multiplication makes the high
/// bits depend on all bits of `hash`.
fn bucket(hash: u32) -> usize {
    (hash.wrapping_mul(0x9e37_79b9) >> (u32::BITS - BUCKETS.ilog2())) as usize
}

/// Values indexed by a 32-bit hash. Most lookups find nothing, because most keys and owners have no
/// waiters.
#[derive(Debug)]
pub(crate) struct Index<T> {
    entries: BTreeSet<(u32, T)>,
    /// The number of entries by their hash. Several hashes share each counter, so a count can be
    /// too high, but never too low.
    counts: Box<[u32; BUCKETS]>,
}

impl<T> Default for Index<T> {
    fn default() -> Self {
        Self { entries: BTreeSet::new(), counts: Box::new([0; BUCKETS]) }
    }
}

impl<T: Copy + Ord> Index<T> {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn insert(&mut self, hash: u32, value: T) {
        if self.entries.insert((hash, value)) {
            self.counts[bucket(hash)] += 1;
        }
    }

    pub fn remove(&mut self, hash: u32, value: T) {
        if self.entries.remove(&(hash, value)) {
            self.counts[bucket(hash)] -= 1;
        }
    }

    /// Returns the values with this hash in ascending order, starting at `first`.
    pub fn find(&self, hash: u32, first: T) -> impl Iterator<Item = T> {
        // `BTreeSet::range` takes twice as long if the range has an upper bound.
        let may_exist = self.counts[bucket(hash)] > 0;
        let mut entries = may_exist.then(|| self.entries.range((hash, first)..));
        std::iter::from_fn(move || {
            let entry = entries.as_mut()?.next()?;
            (entry.0 == hash).then_some(entry.1)
        })
    }

    pub fn values(&self) -> impl Iterator<Item = T> {
        self.entries.iter().map(|entry| entry.1)
    }
}
