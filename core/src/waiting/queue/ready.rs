//! The queues whose first waiter may be eligible for a grant.
//!
//! A grant writes to the key, so it needs an open key and a server that accepts writes. A step that
//! may lack either, such as an expiry, only marks the queue as ready. A later step grants the lock.
//! A queue that is ready without need costs one check. A queue that should be ready and is not
//! leaves its waiter in front of a free lock.

use super::waiter::QueueId;
use super::{Queue, Queues};
use crate::locks::table::{KeyRef, LockId};
use std::collections::BTreeSet;

impl Queues {
    /// Records that the first waiter of a queue may be eligible for a grant.
    pub fn mark_ready(&mut self, queue: QueueId) {
        self.has_new_work |= self.ready.insert(queue);
    }

    /// Records that the lock of a key has changed outside of a command.
    pub fn on_change(&mut self, at: &KeyRef<'_>) {
        if let Some(queue) = self.find(at.db, at.key) {
            self.set_lock(queue, at.lock);
            self.mark_ready(queue);
        }
    }

    /// Clears the lock handle in each wait queue of one database, or of all databases.
    pub fn forget_locks(&mut self, db: Option<u32>) {
        self.mark_ready_where(|queue| {
            queue.lock.take_if(|_| db.is_none_or(|db| db == queue.db));
            db.is_none_or(|db| db == queue.db)
        });
    }

    pub(super) fn mark_ready_where(&mut self, is_ready: impl Fn(&mut Queue) -> bool) {
        // Visit the queues by ID. With a million queues, hash order would take ten times as long.
        for id in 0..self.queues.count() {
            if self.queues.get_mut(id).is_some_and(&is_ready) {
                self.mark_ready(id);
            }
        }
    }

    pub fn unmark_ready(&mut self, queue: QueueId) {
        self.ready.remove(&queue);
    }

    pub fn ready(&self) -> &BTreeSet<QueueId> {
        &self.ready
    }

    pub fn set_lock(&mut self, queue: QueueId, lock: Option<LockId>) {
        if let Some(queue) = self.queues.get_mut(queue) {
            queue.lock = lock;
        }
    }
}
