//! Wait queues: which owners wait for which keys, in order of arrival.
//!
//! Each key has its own queue. A waiter is the request of one owner. A waiter that requests several
//! keys is in the queue of each key. With BLOCK, a waiter stays in its queues while its connection
//! waits for the reply. With QUEUE, a waiter needs no connection, and keeps its position for the
//! time that the client has chosen.
//!
//! Replicas and files can contain copies of waiters, which have no connection and do not time out.
//! After a failover or a restart, a copied waiter times out unless its owner repeats the request.
//!
//! This file has the state, and reads it. The other files have one job each:
//!
//! | file | content |
//! |---|---|
//! | `waiter` | one request that waits |
//! | `order` | waiters join and leave; who is first |
//! | `timeouts` | how long a waiter stays, with and without a connection |
//! | `ready` | the queues whose first waiter may get its lock |
//! | `copies` | the waiters in replicas and files |
//! | `figures` | the waits that LOCK.STATS counts |
//! | `invariants` | the check of the whole state, for tests |

mod copies;
mod figures;
mod invariants;
mod order;
mod ready;
mod timeouts;
mod waiter;

pub use waiter::Wait;
pub(crate) use waiter::{Blocked, Extras, NEXT, QueueId, Waiter, WaiterId};

use crate::containers::bytes::{Bytes, hash};
use crate::containers::{index::Index, slots::Slots, timers::Timers};
use crate::locks::table::{KeyRef, LockId};
use crate::stats::families::GaugeId;
use crate::stats::recorder::EndedWait;
use crate::time::BootTime;
use std::collections::BTreeSet;

/// The maximum number of waiters for one key that a single engine step handles. The server serves
/// no other client during a step.
pub(crate) const MAX_PER_STEP: usize = 256;

#[derive(Debug)]
pub(crate) struct Queue {
    pub db: u32,
    pub key: Bytes,
    /// The number of waiters. A queue is removed with its last waiter.
    pub len: usize,
    /// The handle of the key's lock, for deadlock detection and timeouts. The handle may be stale,
    /// because the engine cannot read the keyspace.
    pub lock: Option<LockId>,
    /// The gauge in which LOCK.STATS counts the waiters.
    gauge: Option<GaugeId>,
}

#[derive(Debug, Default)]
pub(crate) struct Queues {
    queues: Slots<Queue>,
    waiters: Slots<Waiter>,
    /// The queues, indexed by the hash of their key.
    by_key: Index<QueueId>,
    /// One entry for each waiter in each of its queues, with its arrival. One tree for all queues
    /// keeps a queue small, and lets a waiter leave from the middle.
    order: BTreeSet<(QueueId, u64, WaiterId)>,
    /// The waiters, indexed by the hash of their owner. Has one entry for each entry of `order`.
    by_owner: Index<(QueueId, WaiterId)>,
    /// A waiter's timer may ring early, but never late. A renewal thus needs no change of the timer.
    timeouts: Timers,
    /// The queues whose first waiter may be eligible for a grant.
    ready: BTreeSet<QueueId>,
    /// Whether the current engine step has left work for a later step, such as a grant to a waiter.
    pub has_new_work: bool,
    /// The records that tell replicas and the AOF who has left a wait queue, one for each key.
    departures: BTreeSet<Bytes>,
    /// The largest `arrival` so far.
    last_arrival: u64,
    /// The number of waiters that request more than one key.
    several: usize,
    /// The number of waiters that keep their position even without a connection.
    kept: usize,
    /// The waits that have ended in the current engine step, for LOCK.STATS.
    ended: Vec<EndedWait>,
}

impl Queues {
    pub fn is_empty(&self) -> bool {
        self.waiters.used() == 0
    }

    pub fn has_spare(&self) -> bool {
        self.waiters.has_spare() || self.queues.has_spare()
    }

    pub fn free_spare(&mut self) {
        self.waiters.free_spare();
        self.queues.free_spare();
    }

    pub fn kept(&self) -> usize {
        self.kept
    }

    pub fn has_waiters_for_several_keys(&self) -> bool {
        self.several > 0
    }

    pub fn find(&self, db: u32, key: &[u8]) -> Option<QueueId> {
        if self.is_empty() {
            return None;
        }
        self.by_key
            .find(hash(key), 0)
            .find(|&id| self.queue(id).is_some_and(|queue| queue.db == db && *queue.key == *key))
    }

    pub fn queue(&self, id: QueueId) -> Option<&Queue> {
        self.queues.get(id)
    }

    pub fn waiter(&self, id: WaiterId) -> Option<&Waiter> {
        self.waiters.get(id)
    }

    pub fn any_waiter(&self) -> Option<WaiterId> {
        self.order.first().map(|it| it.2)
    }

    pub fn all_waiters(&self) -> impl Iterator<Item = &Waiter> {
        (0..self.waiters.count()).filter_map(|id| self.waiter(id))
    }

    /// For each wait queue, returns the handle of its lock, or `None` if the lock is free.
    pub fn locks(&self) -> impl Iterator<Item = Option<LockId>> {
        self.by_key.values().map(|id| self.queue(id)?.lock)
    }

    /// Returns the keys that a waiter requests.
    pub fn keys<'a>(&'a self, waiter: &'a Waiter) -> impl Iterator<Item = KeyRef<'a>> {
        let queues = waiter.queues.iter().filter_map(|&queue| self.queue(queue));
        queues.map(|queue| KeyRef { db: queue.db, key: &queue.key, lock: queue.lock })
    }

    /// Returns the requests with which an owner waits. Skips expired queue positions.
    pub fn of_owner(&self, now: BootTime, owner: &[u8]) -> impl Iterator<Item = &Waiter> {
        let entries = self.by_owner.find(hash(owner), (0, 0));
        let waiters = entries.filter_map(|(queue, id)| Some((queue, self.waiters.get(id)?)));
        // A waiter for several keys has several index entries, but must be returned only once.
        let first = waiters.filter(|(queue, waiter)| waiter.queues.first() == Some(queue));
        let waiters = first.map(|(_, waiter)| waiter);
        waiters.filter(move |waiter| *waiter.owner == *owner && !waiter.is_gone(now))
    }

    pub fn is_waiting(&self, now: BootTime, owner: &[u8]) -> bool {
        self.of_owner(now, owner).next().is_some()
    }

    /// Returns the request with which an owner waits for a key.
    pub fn waiter_for(&self, at: &KeyRef<'_>, owner: &[u8]) -> Option<WaiterId> {
        let queue = self.find(at.db, at.key)?;
        let entries = self.by_owner.find(hash(owner), (queue, 0));
        let entries = entries.take_while(|entry| entry.0 == queue);
        let mut found = entries.filter_map(|(_, id)| Some((id, self.waiters.get(id)?)));
        found.find(|(_, waiter)| *waiter.owner == *owner).map(|(id, _)| id)
    }
}
