//! Invariants. Debug builds check each step, and tests also check the whole state.

use super::event::Event;
use super::state::Engine;
use crate::formats::position::first_key;
use crate::locks::hold::{EndReason, Hold};
use crate::output::{Effect, Reply};
use crate::refusal::Unconfirmed;
use crate::time::Now;
use crate::waiting::connections::State;

type Holds = Vec<Option<Hold>>;

impl Engine {
    /// Returns the owner's hold on each key of a request. Returns no holds while connections have
    /// left holds behind, because the request may end those holds first.
    pub(super) fn own_holds(&self, now: Now, event: &Event<'_>) -> Holds {
        let owner = event.owner().filter(|_| !self.has_leftovers());
        let hold = |at| self.locks.under(at)?.live_hold(now.boot, owner?).cloned();
        event.keys().unwrap_or_default().iter().map(hold).collect()
    }

    /// Panics if a step has broken a promise to the caller. `before` is from [`Engine::own_holds`].
    pub(super) fn audit(&mut self, now: Now, event: &Event, reply: &Reply, mut before: Holds) {
        self.role.recovery.check(self.role.is_master);
        self.role.file.check();
        let client = event.client();
        let mut keys = std::mem::take(&mut self.out.keys);
        if reply.comes_later() {
            assert!(client.is_some_and(|it| self.owed.insert(it)), "{client:?} waits twice");
        }
        for effect in &self.out.effects {
            match effect {
                Effect::Reply { client, .. } => assert!(self.owed.remove(client), "two replies"),
                // The owner had waited for this lock, so its hold changed for another reason.
                Effect::Ended { reason: EndReason::Replaced, .. } => before.clear(),
                Effect::Queue(record) => keys.push(first_key(record).into()),
                _ => {}
            }
        }
        let waiting = self.connections.waiting() + self.connections.withheld().len();
        assert_eq!(self.owed.len(), waiting, "a connection gets no reply");
        let is_own = |key: &[u8]| event.keys().is_none_or(|own| own.iter().any(|at| at.key == key));
        assert!(keys.iter().all(|key| is_own(key)), "a command names other keys: {keys:?}");

        let refusal =
            client.and_then(|client| Some(self.connections.withheld_for(client)?.refusal));
        for pair in before.iter().zip(&self.own_holds(now, event)) {
            let (Some(old), Some(new)) = pair else { continue };
            let is_true = match refusal {
                None => !matches!(reply, Reply::Refused(_)) || old == new,
                Some(Unconfirmed::ExactLease) => old.token == new.token,
                Some(Unconfirmed::Token | Unconfirmed::Mode) => old.until <= new.until,
                // After SWAPDB, an owner can wait for its own lock. Its RELEASE then serves that wait.
                Some(Unconfirmed::Release) if old.token != new.token => true,
                Some(_) => old.token == new.token && old.until <= new.until,
            };
            assert!(is_true, "{reply:?} or {refusal:?} is false: {old:?} became {new:?}");
        }
    }

    /// Panics if the state is inconsistent.
    pub fn check_invariants(&self) {
        self.locks.check_invariants(self.settings.confirm_grants);
        let waiting = self.connections.states().iter().filter_map(|(client, state)| match state {
            State::Waiting(waiter) => Some((*client, *waiter)),
            _ => None,
        });
        assert_eq!(self.queues.check_invariants(), waiting.collect(), "the states are wrong");
        self.check_stats();
    }
}
