//! How long a waiter stays: while a connection waits for it, or until its queue position expires.

use super::Queues;
use super::waiter::{Blocked, Wait, WaiterId};
use crate::certain::Certain;
use crate::containers::bytes::Bytes;
use crate::locks::hold::{ClientId, HoldSpec};
use crate::time::{BootTime, Millis};

/// The deadline of a waiter whose wait the server has ended. See [`Queues::keep_for_demotion`].
const ENDED: BootTime = BootTime::from_ns(0);

/// How long a client that waits with BLOCK keeps its queue position after a failover or a restart.
/// A client with a shorter BLOCK timeout keeps its position only for that timeout.
const TIME_TO_RECONNECT: Millis = Millis::new(10_000);

/// How long an owner can still repeat its request after a pause of writes, if its queue position
/// would have expired during the pause.
const TIME_AFTER_PAUSE: Millis = Millis::new(1_000);

impl Queues {
    /// With BLOCK, adds a connection to the waiter's list of connections. With QUEUE, renews the
    /// time for which a waiter keeps its position. The longest requested ttl applies.
    pub fn attach(
        &mut self,
        now: BootTime,
        id: WaiterId,
        wait: Wait,
        spec: HoldSpec,
        notify: Option<&[u8]>,
    ) {
        let Some(waiter) = self.waiters.get_mut(id).certain() else { return };
        let ttl = waiter.spec.ttl.max(spec.ttl);
        waiter.spec = HoldSpec { ttl, ..spec };
        waiter.is_copy = false;
        match wait {
            Wait::No => {}
            Wait::Block(client, until) => {
                let is_session = spec.options.session.is_some();
                let extras = waiter.extras.get_or_insert_default();
                let notify = notify.map(Bytes::from);
                extras.connections.push(Blocked { client, until, is_session, notify });
                if !waiter.has_queued {
                    // A client that has reconnected after a failover loses its position when the
                    // new connection closes.
                    self.kept -= usize::from(waiter.kept_until.take().is_some());
                    let timeout = until.map_or(TIME_TO_RECONNECT, |until| now.until(until));
                    waiter.keep = timeout.min(TIME_TO_RECONNECT);
                }
            }
            Wait::Queue { keep } => {
                self.kept += usize::from(waiter.kept_until.is_none());
                waiter.kept_until = waiter.kept_until.max(Some(now.after(keep)));
                waiter.keep = keep;
                waiter.has_queued = true;
                waiter.knows_it_is_next &= notify.is_some();
                if notify.is_some() || waiter.extras.is_some() {
                    waiter.extras.get_or_insert_default().notify = notify.map(Bytes::from);
                }
            }
        }
        if let Some(timeout) = waiter.next_timeout() {
            self.timeouts.ring_by(id, timeout);
        }
    }

    /// Removes a connection, and removes the waiter if it has no other connection and does not use
    /// QUEUE.
    pub fn detach(&mut self, id: WaiterId, client: ClientId) {
        let Some(waiter) = self.waiters.get_mut(id) else { return };
        if let Some(extras) = &mut waiter.extras {
            extras.connections.retain(|connection| connection.client != client);
        }
        if waiter.extras().connections.is_empty() && waiter.kept_until.is_none() {
            self.dismiss(id);
        }
    }

    /// Leaves a replicated waiter in its queues until the next time-out, but grants it nothing. A
    /// server ends all waits before it reports a demotion, and the waiter's position must survive
    /// the demotion.
    pub fn keep_for_demotion(&mut self, id: WaiterId) {
        let waiter = self.waiters.get_mut(id);
        if let Some(waiter) = waiter.filter(|it| it.is_replicated && it.kept_until.is_none()) {
            waiter.kept_until = Some(ENDED);
            self.has_new_work = true;
            self.kept += 1;
            self.timeouts.ring_by(id, ENDED);
        }
    }

    pub fn next_timeout(&self) -> Option<BootTime> {
        self.timeouts.next()
    }

    /// Returns a waiter that may have timed out.
    pub fn take_due(&mut self, now: BootTime) -> Option<WaiterId> {
        self.timeouts.take_due(now)
    }

    /// Removes and returns the timed-out connections of a waiter. If the waiter has no connection
    /// left and its queue position has expired, removes the waiter as well. While writes are
    /// paused, queue positions do not expire, because their owners cannot renew them.
    pub fn end_waits(&mut self, now: BootTime, id: WaiterId, is_paused: bool) -> Vec<ClientId> {
        let Some(waiter) = self.waiters.get_mut(id) else { return Vec::new() };
        let is_over = |until: Option<BootTime>| until.is_some_and(|until| until <= now);
        let mut gone = Vec::new();
        if let Some(extras) = &mut waiter.extras {
            let ended = extras.connections.extract_if(.., |connection| is_over(connection.until));
            gone.extend(ended.map(|connection| connection.client));
        }
        if is_over(waiter.kept_until) {
            let is_kept = is_paused && waiter.kept_until != Some(ENDED);
            waiter.kept_until = is_kept.then(|| now.after(TIME_AFTER_PAUSE));
            self.kept -= usize::from(!is_kept);
        }
        if let Some(timeout) = waiter.next_timeout() {
            self.timeouts.ring_by(id, timeout);
        }
        if waiter.is_gone(now) {
            self.dismiss(id);
        }
        gone
    }
}
