//! With `redislock.replicate-queue`: the records that a master sends, and the copied waiters that a
//! server makes of them.

use super::Queues;
use super::waiter::{NOT_BEGUN, QueueId, Wait, Waiter, WaiterId};
use crate::certain::Certain;
use crate::containers::bytes::Bytes;
use crate::containers::timers::Timers;
use crate::formats::position::{Position, Request};
use crate::locks::table::KeyRef;
use crate::time::BootTime;
use std::collections::BTreeSet;

impl Queues {
    /// Returns the record that tells replicas and the AOF that a waiter joins its queues.
    fn record(&self, waiter: &Waiter) -> Bytes {
        let request = Request {
            spec: waiter.spec,
            raise: waiter.extras().raise,
            keep: waiter.keep,
            has_queued: waiter.has_queued,
            notify: waiter.extras().notify.as_deref(),
        };
        let keys = self.keys(waiter).collect();
        Position { keys, owner: &waiter.owner, request: Some(request) }.encode()
    }

    /// Marks a new waiter as replicated, and returns the records for replicas and the AOF. If the
    /// owner has just left one of the queues, the record of that departure comes first.
    pub fn replicate(&mut self, id: WaiterId, keys: &[KeyRef<'_>]) -> Vec<Bytes> {
        let Some(waiter) = self.waiters.get_mut(id).certain() else { return Vec::new() };
        waiter.is_replicated = true;
        // Encoding a departure is slow, so skip it in the usual case that `departures` is empty.
        let keys = if self.departures.is_empty() { &[] } else { keys };
        let left = keys.iter().map(|at| Position::departure(*at, &waiter.owner));
        let mut records: Vec<_> = left.filter(|it| self.departures.remove(it)).collect();
        if let Some(waiter) = self.waiter(id).certain() {
            records.push(self.record(waiter));
        }
        records
    }

    pub fn has_departures(&self) -> bool {
        !self.departures.is_empty()
    }

    pub fn take_departures(&mut self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.departures)
    }

    /// Returns one record for each replicated waiter, in order of arrival.
    pub fn records(&self) -> impl ExactSizeIterator<Item = Bytes> {
        let mut waiters: Vec<_> = self.all_waiters().filter(|it| it.is_replicated).collect();
        waiters.sort_unstable_by_key(|waiter| waiter.arrival);
        waiters.into_iter().map(|waiter| self.record(waiter))
    }

    /// Applies a wait queue record that comes from a master or a file. Never changes a waiter that
    /// a client of this server has created.
    pub fn apply(&mut self, now: BootTime, position: &Position<'_>) {
        let Position { keys, owner, request } = position;
        let Some(Request { spec, raise, keep, has_queued, notify }) = *request else {
            return self.end_copy(&keys[0], owner);
        };
        if !self.waits_for_any(keys, owner) {
            let id = self.add(now, keys, owner, spec);
            self.propose(id, raise);
            self.attach(NOT_BEGUN, id, Wait::Queue { keep }, spec, notify);
            if let Some(waiter) = self.waiters.get_mut(id).certain() {
                waiter.is_replicated = true;
                waiter.has_queued = has_queued;
                waiter.is_copy = true;
            }
        }
    }

    fn waits_for_any(&self, keys: &[KeyRef<'_>], owner: &[u8]) -> bool {
        keys.iter().any(|at| self.waiter_for(at, owner).is_some())
    }

    /// Tells the replicas to remove the waiter that `record` has added to their queues.
    pub fn refuse(&mut self, record: &[u8]) {
        if let Some(position) = Position::decode(record).filter(|it| it.request.is_some()) {
            let left = position.keys.iter().map(|at| Position::departure(*at, position.owner));
            self.departures.extend(left);
            self.has_new_work = true;
        }
    }

    /// Removes the owner's waiter if the waiter came from a master or a file.
    pub fn end_copy(&mut self, at: &KeyRef<'_>, owner: &[u8]) {
        let Some(id) = self.waiter_for(at, owner) else { return };
        if self.waiter(id).is_some_and(|waiter| waiter.kept_until == Some(NOT_BEGUN)) {
            self.remove(id);
        }
    }

    /// Removes the copied waiters that another master must have served before `holder`. Removes all
    /// copied waiters if `holder` arrived after them, or is `None`. Otherwise each of them would
    /// get the lock again, and block it until its position expires.
    pub fn end_served_copies(&mut self, queue: QueueId, holder: Option<&[u8]>) {
        let ahead = self.in_order(queue).take_while(|(_, waiter)| Some(&*waiter.owner) != holder);
        for id in Vec::from_iter(ahead.filter(|(_, waiter)| waiter.is_copy).map(|(id, _)| id)) {
            self.dismiss(id);
        }
    }

    /// Starts the timeouts of waiters that the server received from its master or loaded from a
    /// file. Their owners could not renew them here before, so each gets its whole time.
    pub fn begin_copies(&mut self, now: BootTime) {
        for id in 0..self.waiters.count() {
            let Some(waiter) = self.waiters.get_mut(id) else { continue };
            if waiter.kept_until == Some(NOT_BEGUN) {
                let until = now.after(waiter.keep);
                waiter.kept_until = Some(until);
                self.timeouts.ring_by(id, until);
            }
        }
        self.mark_ready_where(|_| true);
        // Do not tell replicas that an owner has left a wait queue if the owner has joined the
        // queue again.
        let has_left = |record: &Bytes| {
            Position::decode(record).is_some_and(|left| !self.waits_for_any(&left.keys, left.owner))
        };
        self.departures = self.departures.iter().filter(|it| has_left(it)).cloned().collect();
    }

    /// Keeps only the replicated waiters when this server becomes a replica. Keeps the records in
    /// `departures`, so that the server can send them after its next promotion.
    pub fn become_copies(&mut self) {
        if !self.all_waiters().any(|waiter| waiter.is_replicated) {
            *self = Self { departures: std::mem::take(&mut self.departures), ..Self::default() };
            return;
        }
        self.timeouts = Timers::default();
        for id in 0..self.waiters.count() {
            match self.waiters.get_mut(id) {
                Some(waiter) if waiter.is_replicated => {
                    if let Some(extras) = &mut waiter.extras {
                        extras.connections.clear();
                    }
                    self.kept += usize::from(waiter.kept_until.is_none());
                    waiter.kept_until = Some(NOT_BEGUN);
                    waiter.is_copy = true;
                    waiter.knows_it_is_next = false;
                }
                _ => drop(self.remove(id)),
            }
        }
    }
}
