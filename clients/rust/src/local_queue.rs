//! Lets only some callers of a lock ask the server, because each of them asks once a second.

use crate::mutex::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use tokio::runtime::{self, Handle};
use tokio::sync::Semaphore;

const POSITIONS: u16 = 64;

/// Each runtime has its own queues, because the waiters of an idle runtime never leave.
type Name = (runtime::Id, Vec<Vec<u8>>, u16);

#[derive(Default)]
pub(crate) struct LocalQueues(Mutex<HashMap<Name, Weak<Semaphore>>>);

impl LocalQueues {
    /// Returns the queue of these keys. A caller that has one of its permits may ask the server.
    pub fn of(&self, keys: &[Vec<u8>], limit: u16) -> Arc<Semaphore> {
        // One round trip must be able to fill a large limit.
        let size = limit.max(POSITIONS);
        let mut all = lock(&self.0);
        // Unused queues leave before the map grows. The spare room keeps these sweeps rare.
        if all.len() == all.capacity() {
            all.retain(|_, queue| queue.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }
        let entry = all.entry((Handle::current().id(), keys.to_vec(), size)).or_default();
        let queue = entry.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(size.into())));
        *entry = Arc::downgrade(&queue);
        queue
    }
}
