//! Replies that come later, and connections that end.
//!
//! With `redislock.confirm-grants`, the engine applies a change at once, but *withholds* the
//! positive reply until a replica has confirmed the change.

use super::state::Engine;
use crate::failover::doubt::MAX_CONFIRMATION;
use crate::locks::hold::ClientId;
use crate::locks::table::KeyRef;
use crate::output::{Refusal, Reply, Unconfirmed};
use crate::time::{BootTime, Now};
use crate::waiting::connections::{State, Withheld};
use crate::waiting::undelivered::HoldIds;

impl Engine {
    /// Ends the wait of a connection with a reply.
    pub(super) fn reply(&mut self, client: ClientId, reply: Reply) {
        self.connections.leave(client, (reply, HoldIds::new()), &mut self.queues, &mut self.out);
    }

    /// Prepares for a request. The client has its last token only if the server has buffered it.
    pub(super) fn receive(&mut self, client: ClientId) {
        self.connections.note_written(client);
        self.reply(client, Reply::Nil);
    }

    /// Returns the connection of a request if its positive reply must wait for a replica.
    pub(super) fn confirming(&self, client: Option<ClientId>) -> Result<Option<ClientId>, Refusal> {
        self.settings.confirm_grants.then(|| client.ok_or(Refusal::CannotWait)).transpose()
    }

    /// Withholds a positive reply to the owner of `keys` if `client` is given. Returns the reply
    /// for now.
    pub(super) fn withhold(
        &mut self,
        now: Now,
        client: Option<ClientId>,
        (keys, owner): (&[KeyRef<'_>], &[u8]),
        (reply, refusal): (Reply, Unconfirmed),
    ) -> Reply {
        let Some(client) = client else { return reply };
        let hold = |at: &KeyRef<'_>| at.lock.zip(self.locks.live_hold(now.boot, at, owner));
        let holds = keys.iter().filter_map(hold).map(|(lock, hold)| (lock, hold.token)).collect();
        let until = hold(&keys[0]).map_or(now.boot, |it| it.1.until);
        let (applied, offset) = (now.boot, None);
        let withheld = Withheld { client, reply, refusal, holds, applied, until, offset };
        self.connections.withhold(withheld);
        Reply::Blocked
    }

    /// Returns the refusal for a connection whose reply is withheld.
    pub(super) fn refusal_of(&self, client: ClientId) -> Option<Unconfirmed> {
        let State::Withheld(number) = self.connections.states().get(&client)? else { return None };
        self.connections.withheld().get(number).map(|it| it.refusal)
    }

    /// Returns whether the caller must send [`crate::Event::Report`] before the event loop sleeps.
    pub fn needs_report(&self) -> bool {
        !self.connections.withheld().is_empty() || self.doubt.open.is_some()
    }

    /// Sends the replies whose changes a replica has. `sent` includes all changes so far.
    pub(super) fn report(&mut self, now: Now, sent: u64, replicas: &[(u64, u64)]) {
        self.connections.note_offset(sent);
        for &(replica, offset) in replicas {
            if self.doubt.confirm(replica, offset) {
                self.queues.mark_all_ready();
            }
        }
        let confirmed = replicas.iter().map(|it| it.1).max();
        let may_answer = |it: &&Withheld| {
            let is_extension = it.refusal != Unconfirmed::Grant;
            let known = if is_extension { self.told_until(&it.holds) } else { BootTime::default() };
            self.doubt.may_answer(now.boot, it.applied, known)
        };
        let known = self.connections.withheld().values().take_while(|it| it.offset <= confirmed);
        let ready: Vec<_> = known.filter(may_answer).collect();
        for (hold, until) in ready.iter().flat_map(|it| it.holds.iter().map(|h| (*h, it.until))) {
            if self.hold(hold.0, hold.1).is_some() {
                self.told.insert(hold, until);
            }
        }
        let ready: Vec<_> = ready.iter().map(|it| (it.client, it.reply.clone())).collect();
        ready.into_iter().for_each(|(client, reply)| self.reply(client, reply));
    }

    /// Returns the oldest withheld reply's connection, and the time at which it is refused.
    pub(super) fn next_unconfirmed(&self) -> Option<(ClientId, BootTime)> {
        let first = self.connections.withheld().values().next()?;
        Some((first.client, first.applied.after(MAX_CONFIRMATION)))
    }

    /// Ends a wait without success, and says what holds for the owner.
    pub(super) fn give_up(&mut self, client: ClientId) {
        let refusal = self.refusal_of(client).map(Refusal::Unconfirmed);
        self.reply(client, refusal.map_or(Reply::Nil, Reply::Refused));
    }

    pub(super) fn end_wait(&mut self, client: ClientId) {
        if let Some(State::Queued(waiter)) = self.connections.states().get(&client) {
            self.queues.keep_for_demotion(*waiter);
        }
        self.give_up(client);
    }

    pub(super) fn close_connection(&mut self, client: ClientId) {
        self.give_up(client);
        self.locks.set_closed(client, true);
    }

    /// Returns whether [`crate::Event::Expire`] must end holds that connections have left behind.
    pub fn has_leftovers(&self) -> bool {
        self.locks.has_closed_sessions() || self.connections.undelivered.next_abandoned().is_some()
    }

    /// Returns whether a token is in the output buffer of this connection, or of any connection.
    pub fn has_answered(&self, client: Option<ClientId>) -> bool {
        let state = |client| self.connections.states().get(&client);
        self.connections.has_buffered()
            && client.is_none_or(|client| matches!(state(client), Some(State::Buffered(_))))
    }

    /// Returns how many replies were withheld, and how many of them got no confirmation in time.
    pub fn withheld_replies(&self) -> (u64, u64) {
        (self.connections.all_withheld(), self.unconfirmed)
    }
}
