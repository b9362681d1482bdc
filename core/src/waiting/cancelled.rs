//! Requests that the server must refuse, because their owner cancelled them before they arrived.
//!
//! A client that gives up may send its RELEASE on another connection, so the RELEASE can overtake the
//! ACQUIRE. The late ACQUIRE would then take a lock that nobody uses or releases.

use crate::locks::table::KeyRef;
use crate::time::{BootTime, Millis};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

#[derive(Debug, Default)]
pub(crate) struct Cancelled {
    /// The end of each refusal, by the hash of its request.
    until: BTreeMap<u64, BootTime>,
    /// The same entries, the earliest end first.
    order: BTreeSet<(BootTime, u64)>,
}

/// Limits the memory. Forgetting a request early is safe: at worst, a key stays locked for one lease.
const MAX_CANCELLED: usize = 1_000_000;

impl Cancelled {
    pub fn add(&mut self, now: BootTime, at: &KeyRef<'_>, owner: &[u8], time: Millis) {
        // Removing up to two old requests per call keeps the list short without a long pause.
        for _ in 0..2 {
            let Some(&(until, request)) = self.order.first() else { break };
            if until > now && self.order.len() < MAX_CANCELLED {
                break;
            }
            self.order.remove(&(until, request));
            self.until.remove(&request);
        }
        let request = Self::request(at, owner);
        // A new CANCEL overrides the time of an earlier CANCEL, even if the new time is shorter.
        let until = now.after(time);
        if let Some(before) = self.until.insert(request, until) {
            self.order.remove(&(before, request));
        }
        self.order.insert((until, request));
    }

    pub fn contains(&self, now: BootTime, at: &KeyRef<'_>, owner: &[u8]) -> bool {
        !self.until.is_empty()
            && self.until.get(&Self::request(at, owner)).is_some_and(|until| now < *until)
    }

    /// Returns a hash of a request. CANCEL also refuses other requests with the same hash, but
    /// equal 64-bit hashes are extremely unlikely.
    fn request(at: &KeyRef<'_>, owner: &[u8]) -> u64 {
        let mut hasher = std::hash::DefaultHasher::new();
        (at.db, at.key, owner).hash(&mut hasher);
        hasher.finish()
    }
}
