//! Lets only some callers of a lock ask the server, because each of them asks once a second.

use crate::mutex::lock;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::runtime::{self, Handle};
use tokio::sync::Semaphore;

const MAX_POSITIONS: u16 = 64;

/// Each runtime has its own queues, because the waiters of an idle runtime never leave.
type Name = (runtime::Id, Vec<Vec<u8>>, u16);

#[derive(Default)]
pub(crate) struct LocalQueues(Mutex<HashMap<Name, Weak<LocalQueue>>>);

impl LocalQueues {
    /// Returns the queue of these keys.
    pub fn of(&self, keys: &[Vec<u8>], limit: u16) -> Arc<LocalQueue> {
        // One round trip must be able to fill a large limit.
        let size = limit.max(MAX_POSITIONS);
        let mut all = lock(&self.0);
        // Unused queues leave before the map grows. The spare room keeps these sweeps rare.
        if all.len() == all.capacity() {
            all.retain(|_, queue| queue.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }
        let entry = all.entry((Handle::current().id(), keys.to_vec(), size)).or_default();
        let queue = entry.upgrade().unwrap_or_else(|| LocalQueue::new(size.into()));
        *entry = Arc::downgrade(&queue);
        queue
    }
}

pub(crate) struct LocalQueue {
    in_order: Semaphore,
    /// They ask beside the others, because short waits would run out soon after the local queue.
    newcomers: Semaphore,
    /// Whether the latest turn of `in_order` has ended without the lock.
    has_given_up: AtomicBool,
}

impl LocalQueue {
    fn new(size: usize) -> Arc<Self> {
        Arc::new(Self {
            in_order: Semaphore::new(size),
            newcomers: Semaphore::new(size),
            has_given_up: AtomicBool::new(false),
        })
    }

    /// Waits until the caller may ask the server.
    pub async fn turn(self: Arc<Self>) -> Turn {
        let may_pass =
            self.has_given_up.load(Ordering::Relaxed) && self.in_order.available_permits() == 0;
        let is_newcomer = may_pass && self.newcomers.forget_permits(1) == 1;
        if !is_newcomer && let Ok(permit) = self.in_order.acquire().await {
            permit.forget();
        }
        Turn { queue: self, is_newcomer, is_granted: false }
    }
}

/// The right to ask the server. To drop it is to give up.
pub(crate) struct Turn {
    queue: Arc<LocalQueue>,
    is_newcomer: bool,
    is_granted: bool,
}

impl Turn {
    pub fn end_with_grant(mut self) {
        self.is_granted = true;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.is_newcomer {
            self.queue.newcomers.add_permits(1);
        } else {
            self.queue.has_given_up.store(!self.is_granted, Ordering::Relaxed);
            self.queue.in_order.add_permits(1);
        }
    }
}
