//! Waiters join their queues at the end, and can leave them at any position.

use super::waiter::{NEXT, QueueId, Waiter, WaiterId};
use super::{Queue, Queues};
use crate::certain::Certain;
use crate::containers::bytes::{Bytes, hash};
use crate::containers::timers::Timers;
use crate::formats::position::Position;
use crate::locks::hold::HoldSpec;
use crate::locks::table::KeyRef;
use crate::locks::token::Token;
use crate::output::Effect;
use crate::stats::recorder::EndedWait;
use crate::time::{BootTime, Millis};
use smallvec::SmallVec;

impl Queues {
    pub fn in_order(&self, queue: QueueId) -> impl Iterator<Item = (WaiterId, &Waiter)> {
        // `BTreeSet::range` takes twice as long if the range has an upper bound.
        let entries = self.order.range((queue, 0, 0)..).take_while(move |entry| entry.0 == queue);
        entries.filter_map(|&(_, _, id)| Some((id, self.waiters.get(id)?)))
    }

    pub fn head(&self, queue: QueueId) -> Option<WaiterId> {
        self.in_order(queue).next().map(|(id, _)| id)
    }

    /// Returns whether the waiter is the first in all of its queues.
    pub fn is_first(&self, id: WaiterId) -> bool {
        let queues = self.waiters.get(id).map(|waiter| &waiter.queues);
        queues.is_some_and(|queues| queues.iter().all(|&queue| self.head(queue) == Some(id)))
    }

    /// Returns the message for the first waiter of a queue, if that waiter has asked for it, is first
    /// in all its queues, and has not had it yet.
    pub fn take_message_for_next(&mut self, queue: QueueId) -> Option<Effect> {
        let id = self.head(queue)?;
        let waiter = self.waiter(id).filter(|it| !it.knows_it_is_next && !it.is_copy)?;
        let channel = waiter.extras().notify.as_ref().filter(|it| it.ends_with(NEXT))?;
        if !self.is_first(id) {
            return None;
        }
        let message = Bytes::from(&[&waiter.owner, NEXT].concat()[..]);
        let effect = Effect::Publish { channel: channel.clone(), message };
        self.waiters.get_mut(id)?.knows_it_is_next = true;
        Some(effect)
    }

    /// Adds a new waiter to the end of each key's queue.
    pub fn add(
        &mut self,
        now: BootTime,
        keys: &[KeyRef<'_>],
        owner: &[u8],
        spec: HoldSpec,
    ) -> WaiterId {
        self.last_arrival = now.as_ns().max(self.last_arrival + 1);
        let queues: SmallVec<_, _> = keys.iter().map(|at| self.find_or_add_queue(at)).collect();
        let id = self.waiters.insert(|_| Waiter {
            owner: owner.into(),
            spec,
            queues: queues.clone(),
            extras: None,
            kept_until: None,
            keep: Millis::ZERO,
            has_queued: false,
            is_replicated: false,
            is_copy: false,
            knows_it_is_next: false,
            is_counted: false,
            arrival: self.last_arrival,
        });
        let hash = hash(owner);
        for queue in queues {
            self.order.insert((queue, self.last_arrival, id));
            self.by_owner.insert(hash, (queue, id));
            if let Some(queue) = self.queues.get_mut(queue).certain() {
                queue.len += 1;
            }
        }
        self.several += usize::from(keys.len() > 1);
        id
    }

    fn find_or_add_queue(&mut self, at: &KeyRef<'_>) -> QueueId {
        if let Some(id) = self.find(at.db, at.key) {
            self.set_lock(id, at.lock);
            return id;
        }
        let queue = Queue { db: at.db, key: at.key.into(), len: 0, lock: at.lock, gauge: None };
        let id = self.queues.insert(|_| queue);
        self.by_key.insert(hash(at.key), id);
        id
    }

    /// Records the token that a client has requested with RAISE. The largest requested token
    /// applies.
    pub fn propose(&mut self, id: WaiterId, raise: Option<Token>) {
        if raise.is_some()
            && let Some(waiter) = self.waiters.get_mut(id).certain()
        {
            let extras = waiter.extras.get_or_insert_default();
            extras.raise = extras.raise.max(raise);
        }
    }

    /// Removes a waiter that was not granted a lock. If the first waiter of a queue is removed, the
    /// next one may be eligible for a grant.
    ///
    /// The departure waits in `departures`, because the server may not be able to propagate now.
    pub fn dismiss(&mut self, id: WaiterId) -> Option<Waiter> {
        let waiter = self.waiters.get(id)?;
        if waiter.is_replicated {
            let records = self.keys(waiter).map(|at| Position::departure(at, &waiter.owner));
            self.departures.extend(records.collect::<Vec<_>>());
            self.has_new_work = true;
        }
        for queue in self.waiters.get(id)?.queues.clone() {
            if self.head(queue) == Some(id) {
                self.mark_ready(queue);
            }
        }
        self.take_out(id, true)
    }

    /// Removes a waiter that has not given up: it gets its lock, or it has never waited on this
    /// server. No departure is sent, because a replica removes a waiter when it applies its grant.
    pub fn remove(&mut self, id: WaiterId) -> Option<Waiter> {
        self.take_out(id, false)
    }

    fn take_out(&mut self, id: WaiterId, has_given_up: bool) -> Option<Waiter> {
        let waiter = self.waiters.remove(id, 0)?;
        let hash = hash(&waiter.owner);
        for &queue in &waiter.queues {
            self.order.remove(&(queue, waiter.arrival, id));
            self.by_owner.remove(hash, (queue, id));
            let Some(entry) = self.queues.get_mut(queue).certain() else { continue };
            if let Some(gauge) = entry.gauge.filter(|_| waiter.is_counted) {
                self.ended.push(EndedWait { gauge, began: waiter.arrived_at(), has_given_up });
            }
            entry.len -= 1;
            if entry.len == 0 {
                self.remove_queue(queue);
            }
        }
        self.kept -= usize::from(waiter.kept_until.is_some());
        self.several -= usize::from(waiter.queues.len() > 1);
        if self.waiters.shrink() {
            self.timeouts = Timers::default();
        }
        self.queues.shrink();
        Some(waiter)
    }

    fn remove_queue(&mut self, id: QueueId) {
        let Some(queue) = self.queues.remove(id, 0).certain() else { return };
        self.ready.remove(&id);
        self.by_key.remove(hash(&queue.key), id);
    }
}
