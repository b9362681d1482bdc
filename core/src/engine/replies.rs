//! Replies that come later, and connections that end.

use super::state::Engine;
use crate::locks::hold::ClientId;
use crate::output::Reply;
use crate::refusal::Refusal;
use crate::waiting::connections::{Delivery, State};

impl Engine {
    /// Ends the wait of a connection with a reply.
    pub(super) fn reply(&mut self, client: ClientId, reply: Reply) {
        self.connections.leave(client, Delivery::of(reply), &mut self.queues, &mut self.out);
    }

    /// Clears the state of a connection's previous request. The token of that request counts as
    /// delivered if it has reached the output buffer, and as lost otherwise.
    pub(super) fn receive(&mut self, client: ClientId) {
        self.connections.on_written(client);
        if self.connections.states().contains_key(&client) {
            self.reply(client, Reply::Nil);
        }
    }

    /// Ends a wait without success. The client gets nil, or a refusal if its reply was withheld.
    pub(super) fn give_up(&mut self, client: ClientId) {
        let refusal =
            self.connections.withheld_for(client).map(|it| Refusal::Unconfirmed(it.refusal));
        self.reply(client, refusal.map_or(Reply::Nil, Reply::Refused));
    }

    pub(super) fn end_wait(&mut self, client: ClientId) {
        if let Some(State::Waiting(waiter)) = self.connections.states().get(&client) {
            self.queues.keep_for_demotion(*waiter);
        }
        self.give_up(client);
    }

    pub(super) fn close_connection(&mut self, client: ClientId) {
        self.give_up(client);
        self.locks.on_close(client);
    }

    /// Returns whether [`crate::Event::Expire`] must end holds that connections have left behind.
    pub fn has_leftovers(&self) -> bool {
        self.locks.has_closed_sessions() || self.connections.undelivered.next_abandoned().is_some()
    }

    /// Returns whether a token is in the output buffer of this connection, or of any connection.
    pub fn has_buffered(&self, client: Option<ClientId>) -> bool {
        let state = |client| self.connections.states().get(&client);
        self.connections.has_buffered()
            && client.is_none_or(|client| matches!(state(client), Some(State::Buffered(_))))
    }
}
