//! The requests of the clients.

use super::{KEYS, OWNERS, State, World, next};
use crate::support::request::{Action, Mix, Name, Request, Target};
use crate::support::server::Seen;
use redis_lock_core::{Confirmations, Effect, EndReason, Event, Refusal, Reply, Wait};

/// Returns a mix with all options and all mistakes of clients.
pub fn mix() -> Mix {
    Mix {
        databases: 2,
        acquire: 0.53,
        known: 0.3,
        key_twice: 0.002,
        wrong_owner: 0.125,
        wrong_token: 0.3,
        in_script: 0.05,
        release_in_script: 0.05,
        endless: 0.5,
        session: 0.25,
        cancel: 0.1,
        raise: 0.05,
        long_time: 0.1,
        ..Mix::usual(&KEYS, &OWNERS)
    }
}

impl World {
    /// Lets a random client send a request, and sometimes repeat it.
    pub fn request(&mut self) {
        let index = self.pick_client();
        let known = self.targets();
        let client = self.clients[index];
        let mut request = Request::draw(&mut self.random, &self.mix, self.now, client.id, &known);
        // With that channel, BLOCK begins no wait.
        if !matches!(request.wait(), Wait::Block(..)) || self.random.u32(..5) == 0 {
            request.notify = Some(next::channel(&request.full_keys(), &request.owner));
        }
        if client.state == State::Waits {
            // A script can release a lock while all connections wait.
            if !request.is_release() {
                return;
            }
            request.client = None;
        }
        let (reply, effects) = self.send(index, &request);
        // After SWAPDB, the owner can also be a waiter, whose grant replaces the hold.
        let is_replaced = effects
            .iter()
            .any(|(_, effect)| matches!(effect, Effect::Ended { reason: EndReason::Replaced, .. }));
        if matches!(reply, Reply::Token(_)) && !is_replaced && self.random.u32(..3) == 0 {
            let (again, _) = self.send(index, &request);
            assert_eq!(again, reply, "same-answer: a repeat must get the same token");
        }
        // A waiter that may have missed its message asks for it again.
        let is_queued = matches!(request.wait(), Wait::Queue { .. }) && reply == Reply::Nil;
        if is_queued && self.random.u32(..5) == 0 {
            self.send(index, &Request { notify: None, ..request.clone() });
            self.send(index, &request);
        }
    }

    /// Lets a random client send a commit. The engine sees only its wait for replicas, and then the
    /// end of the hold that RELEASE asks for.
    pub fn commit(&mut self) {
        let index = self.pick_client();
        let client = self.clients[index];
        let needed = if self.random.bool() { Confirmations::One } else { Confirmations::Two };
        if client.state == State::Waits {
            return;
        }
        if self.settings.confirm_grants {
            let event = Event::Committed(client.id, needed);
            let (reply, effects) = self.master.step(self.now, event);
            self.log(&(event, &reply, &effects));
            self.prepare(&effects);
            self.on_request(index);
            assert_eq!(reply, self.naive.commit(client.id, needed));
            self.clients[index].state = State::Waits;
            self.compare(&effects);
        }
        let targets = self.targets();
        if let Some(Target { db, keys, owner, token }) = self.random.choice(targets)
            && self.random.bool()
        {
            let release = Request::new(&keys[..1], owner, Action::Release { token, cancel: None });
            self.send(index, &Request { db, ..release });
        }
    }

    /// Returns each hold, alone and together with the other holds of its owner.
    fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        for hold in &self.naive.holds {
            let db = hold.key.0;
            let name = |bytes: &[u8]| Name::from(bytes);
            let keys = vec![name(&hold.key.1)];
            let alone = Target { db, keys, owner: name(&hold.owner), token: Some(hold.token) };
            let own = self.naive.holds.iter().filter(|it| it.key.0 == db && it.owner == hold.owner);
            let keys = Vec::from_iter(own.map(|it| name(&it.key.1)));
            if keys.len() > 1 {
                targets.push(Target { keys, ..alone.clone() });
            }
            targets.push(alone);
        }
        targets
    }

    fn set_in_script(&mut self, is_in_script: bool) {
        if self.naive.is_in_script != is_in_script {
            self.naive.is_in_script = is_in_script;
            self.master.step(self.now, Event::InScript(is_in_script));
        }
    }

    /// Passes the request of a client to the master and to the naive model, and compares them.
    fn send(&mut self, index: usize, request: &Request) -> (Reply, Vec<Seen>) {
        self.naive.has_retired = self.settings.retire && self.master.engine.locks() == 0;
        // A request without a connection can also come from a transaction.
        self.set_in_script(request.client.is_none() && self.steps.is_multiple_of(2));
        let (reply, effects) = self.master.send(self.now, request);
        self.log(&(request, &reply, &effects));
        self.prepare(&effects);
        if request.client.is_some() {
            self.on_request(index);
        }
        let deadlock = match &reply {
            Reply::Refused(refusal @ Refusal::Deadlock(_)) => Some(refusal.clone()),
            _ => None,
        };
        self.deadlocks += u64::from(deadlock.is_some());
        let expected = self.naive.request(request, deadlock);
        self.set_in_script(false);
        assert_eq!(reply, expected, "the reply (left: engine, right: rules)");
        if reply.comes_later() {
            self.clients[index].state = State::Waits;
        }
        self.next.on_request(&self.naive.waiters, request, &reply);
        self.compare(&effects);
        (reply, effects)
    }
}
