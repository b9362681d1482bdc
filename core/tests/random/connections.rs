//! What happens to the connections: reports of the replica, written and lost replies, disconnects.

use super::{State, World};
use crate::support::server::{address, progress};
use redis_lock_core::{ClientId, Event, Remark, Standing, SuccessionEvent};

impl World {
    /// Returns the index of a random client for a request.
    pub fn pick_client(&mut self) -> usize {
        let index = self.random.usize(0..self.clients.len());
        // A pipeline can bring the next request before the last reply is written.
        for _ in 0..self.random.usize(0..8) {
            self.advance_reply(index);
        }
        index
    }

    /// A new request shows that the client has received its last token, if that token had reached
    /// the output buffer.
    pub fn on_request(&mut self, index: usize) {
        let client = &mut self.clients[index];
        match std::mem::replace(&mut client.state, State::Idle) {
            State::IsBuffered => self.naive.reply_sent(client.id),
            _ => self.naive.wait_ends(client.id, false),
        }
    }

    /// Moves the token of a client to the output buffer, or writes that buffer, or writes the
    /// buffers of all clients.
    fn advance_reply(&mut self, index: usize) {
        let id = self.clients[index].id;
        let event = match self.clients[index].state {
            State::IsUndelivered => Event::Buffered(id),
            State::IsBuffered => Event::Written(self.random.bool().then_some(id)),
            State::Idle | State::Waits => return,
        };
        self.log(&event);
        assert!(self.master.step(self.now, event).1.is_empty());
        let Event::Written(written) = event else {
            self.clients[index].state = State::IsBuffered;
            return;
        };
        for client in self.clients.iter_mut().filter(|it| it.state == State::IsBuffered) {
            if written.is_none_or(|id| id == client.id) {
                client.state = State::Idle;
                self.naive.reply_sent(client.id);
            }
        }
    }

    pub fn send_reply(&mut self) {
        let index = self.random.usize(0..self.clients.len());
        self.advance_reply(index);
    }

    /// Reports the offsets of the replicas: the current one, an old one, or none.
    pub fn report(&mut self) {
        let confirmed = match self.random.u32(0..4) {
            0 => None,
            1 => Some(self.received.saturating_sub(self.random.u64(0..30))),
            _ => Some(self.received),
        };
        let mut replicas = Vec::from_iter(confirmed);
        // A second replica is often online. It is level with the first, lags, or confirms nothing.
        if let Some(first) = confirmed.filter(|_| self.random.u32(0..3) != 0) {
            let lag = [0, self.random.u64(0..30), first][self.random.usize(0..3)];
            replicas.push(first.saturating_sub(lag));
        }
        self.random.shuffle(&mut replicas);
        // The naive model counts no replicas. `succession` tests the waits for them.
        let standing = Standing { can_be_promoted: false, ..Standing::USUAL };
        for remark in [0, 1].map(|number| Remark::Standing(address(number), standing)) {
            self.master.step(self.now, Event::Succession(SuccessionEvent::Remark(remark)));
        }
        let event = Event::Report { offset: self.steps - 1, replicas: &progress(&replicas) };
        let (_, effects) = self.master.step(self.now, event);
        self.log(&(event, &effects));
        self.prepare(&[]);
        self.naive.report(self.steps - 1, &replicas);
        self.compare(&effects);
    }

    /// The server ends a wait by itself, for example because the cluster is down.
    pub fn end_wait(&mut self) {
        let index = self.random.usize(0..self.clients.len());
        self.end_wait_of(index);
    }

    pub fn end_wait_of(&mut self, index: usize) {
        let id = self.clients[index].id;
        if matches!(self.clients[index].state, State::Waits | State::IsUndelivered) {
            self.end_connection(Event::WaitEnded(id), id, true);
            self.clients[index].state = State::Idle;
        }
    }

    pub fn close_client(&mut self) {
        let index = self.random.usize(0..self.clients.len());
        let id = self.clients[index].id;
        // Closing a connection also ends its wait, before or afterwards.
        if self.random.u32(0..4) == 0 {
            self.end_wait_of(index);
        }
        self.end_connection(Event::Closed(id), id, false);
        self.end_connection(Event::WaitEnded(id), id, true);
        self.naive.closed.push(id);
        self.clients[index] = self.new_client();
    }

    fn end_connection(&mut self, event: Event<'_>, id: ClientId, is_open: bool) {
        let (_, effects) = self.master.step(self.now, event);
        self.log(&(event, &effects));
        self.prepare(&[]);
        self.naive.wait_ends(id, is_open);
        self.compare(&effects);
    }
}
