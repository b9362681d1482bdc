//! Compares the indexes and counters of the wait queues with the waiters themselves.

use super::Queues;
use super::waiter::WaiterId;
use crate::locks::hold::ClientId;
use std::collections::BTreeSet;

impl Queues {
    /// Panics if the list of waiters contradicts the queues, the indexes or the timers. Returns the
    /// connections that wait.
    pub fn check_invariants(&self) -> BTreeSet<(ClientId, WaiterId)> {
        let ids = (0..self.waiters.count()).filter_map(|id| Some((id, self.waiters.get(id)?)));
        let mut order = BTreeSet::new();
        let mut clients = BTreeSet::new();
        let mut kept = 0;
        for (id, waiter) in ids {
            let is_waiting = !waiter.extras().connections.is_empty() || waiter.kept_until.is_some();
            assert!(is_waiting, "a dead waiter remains: {waiter:?}");
            order.extend(waiter.queues.iter().map(|&queue| (queue, waiter.arrival, id)));
            clients.extend(waiter.extras().connections.iter().map(|it| (it.client, id)));
            kept += usize::from(waiter.kept_until.is_some());
            let timer = self.timeouts.of(id);
            let next = waiter.next_timeout();
            assert!(next.is_none() || timer.is_some() && timer <= next, "late timer: {waiter:?}");
        }
        assert_eq!(order, self.order, "the order is wrong");
        assert_eq!(order.len(), self.by_owner.len(), "the index of owners is wrong");
        assert_eq!(kept, self.kept, "the number of kept positions is wrong");
        for id in (0..self.queues.count()).filter(|&id| self.queues.get(id).is_some()) {
            assert_eq!(self.queues.get(id).map(|it| it.len), Some(self.in_order(id).count()));
        }
        clients
    }
}
