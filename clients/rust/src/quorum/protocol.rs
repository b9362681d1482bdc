//! The protocol that locks a key on a majority of independent servers. This module reads no clock
//! and opens no connections, so tests can simulate any order of events.
//!
//! Each [`Event`] can change the [`Phase`] of an [`Attempt`]:
//!
//! ```text
//!            a majority has token T
//! Acquiring ───────────────────────▶ Held ──┐ extends the lease,
//!     │                               │ ◀───┘ again and again
//!     └── no majority, or too late ───┴──▶ Failed or Lost
//!                                     lease lost, or released
//! ```
//!
//! A failed attempt releases the lock on all servers at once. A lost one does so at
//! [`Event::Release`].
//!
//! The client proposes a fencing token, and each server grants the lock with this token or a larger
//! one. Usually, all servers grant the same token, so the client needs only one round trip. If the
//! tokens differ, the client raises the smaller tokens with LOCK.EXTEND.
//!
//! The client holds the lock only if a majority of the servers has granted the *same* token. Any
//! two majorities share at least one server, and this server grants each new holder a larger token.
//! The client raises tokens only as far as necessary, because the largest token may come from a
//! server whose clock is far ahead.
//!
//! The caller must do the following:
//!
//! - Use a new owner name for each attempt to acquire the lock.
//! - Send the requests of [`Attempt::take_requests`] at the start, and after each event.
//! - Make sure that each server receives its requests in order. If LOCK.RELEASE arrived before
//!   LOCK.ACQUIRE, the lock would stay held until its lease expired.
//! - Read `now` from a monotonic clock that keeps running while the machine is suspended.
//! - Report [`Event::Timer`] at the time that [`Attempt::timer`] returns.
//! - Stop using the lock at [`Attempt::valid_until`], even if the phase is not [`Phase::Lost`] yet.

use crate::clock::{BootTime, Clock};
use crate::token::Token;
use crate::validity::{Loss, valid_until};
use std::time::Duration;

/// The client extends the lease whenever a third of the ttl has passed. If one extension fails, the
/// client can try once more before the lease expires.
const ROUNDS_PER_LEASE: u32 = 3;

/// A request to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Operation {
    /// `LOCK.ACQUIRE key owner ttl RAISE token`
    Acquire(Token),
    /// `LOCK.EXTEND key owner ttl RAISE token`
    Extend(Token),
    /// `LOCK.RELEASE key owner`
    Release,
}

/// The reply of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reply {
    /// The server reports that the owner holds the lock with this token.
    Held(Token),
    /// The server reports that the owner does not hold the lock.
    NotHeld,
    /// The server returned an error or did not reply in time, but may still execute the request.
    Unknown,
}

/// An input of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// The server with the given index has replied to its latest request.
    Reply(usize, Reply),
    /// The time returned by [`Attempt::timer`] has been reached.
    Timer,
    /// The caller releases the lock, or no longer waits for it.
    Release,
}

/// The state of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    /// The client waits until a majority of the servers has granted the same token.
    Acquiring,
    /// The client holds the lock until [`Attempt::valid_until`]. The value is the fencing token.
    Held(Token),
    /// The client did not acquire the lock. The field `is_held` is true if the attempt failed
    /// because other owners hold the lock.
    Failed { is_held: bool },
    /// The lock is lost, or the caller has given it up.
    Lost(Loss),
}

/// The latest messages between the client and one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    /// The request to which the server has not replied yet.
    pending: Option<Operation>,
    reply: Option<Reply>,
    /// Whether the server confirmed the latest extension of the lease, or `None` if it has not
    /// replied.
    kept: Option<bool>,
}

impl Server {
    fn token(&self) -> Option<Token> {
        match self.reply {
            Some(Reply::Held(token)) => Some(token),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Timing {
    pub ttl: Duration,
    /// How long the client waits for the replies of the servers while it acquires the lock.
    pub timeout: Duration,
}

/// The state of an attempt to acquire the lock, and of the resulting hold.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    phase: Phase,
    timing: Timing,
    /// The time at which the client last requested a lease from all servers.
    round_start: BootTime,
    /// The time at which the client stops waiting for servers that have not replied.
    deadline: BootTime,
    valid_until: BootTime,
    servers: Vec<Server>,
    unsent: Vec<(usize, Operation)>,
}

impl Attempt {
    /// Starts an attempt, which requests the lock from every server.
    pub fn new(servers: usize, timing: Timing, proposal: Token, now: BootTime) -> Self {
        let mut attempt = Self {
            phase: Phase::Acquiring,
            timing,
            round_start: now,
            deadline: now + timing.timeout,
            valid_until: valid_until(now, timing.ttl),
            servers: vec![Server::default(); servers],
            unsent: Vec::new(),
        };
        attempt.send_all(Operation::Acquire(proposal));
        attempt
    }

    /// Returns the new requests, each with the index of its server. The caller must ignore that
    /// server's replies to earlier requests.
    pub fn take_requests(&mut self) -> Vec<(usize, Operation)> {
        std::mem::take(&mut self.unsent)
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the time at which the lock stops being valid.
    pub fn valid_until(&self) -> BootTime {
        self.valid_until
    }

    /// Returns the time at which the caller must report [`Event::Timer`].
    pub fn timer(&self) -> BootTime {
        match self.phase {
            Phase::Acquiring => self.valid_until.min(self.deadline),
            Phase::Held(_) => self.valid_until.min(self.next_round()),
            Phase::Failed { .. } | Phase::Lost(_) => BootTime(Duration::MAX, Clock::System),
        }
    }

    pub fn step(&mut self, now: BootTime, event: Event) {
        match (event, self.phase) {
            (_, Phase::Failed { .. } | Phase::Lost(Loss::Released)) => {}
            (Event::Release, _) => self.end(Phase::Lost(Loss::Released)),
            (_, Phase::Lost(_)) => {}
            (_, Phase::Held(_)) if now >= self.valid_until => self.lose(Loss::Expired),
            _ if now >= self.valid_until => self.end(Phase::Failed { is_held: false }),
            (Event::Timer, Phase::Acquiring) if now >= self.deadline => {
                for server in &mut self.servers {
                    if server.pending.take().is_some() {
                        server.reply = Some(Reply::Unknown);
                    }
                }
                self.decide(now);
            }
            (Event::Timer, Phase::Held(token)) if now >= self.next_round() => {
                self.round_start = now;
                for server in &mut self.servers {
                    server.kept = None;
                }
                self.send_all(Operation::Extend(token));
            }
            (Event::Timer, _) => {}
            (Event::Reply(index, reply), phase) => {
                let Some(operation) = self.servers[index].pending.take() else { return };
                self.servers[index].reply = Some(reply);
                match phase {
                    Phase::Held(token) => self.continue_round(index, operation, reply, token),
                    _ => self.decide(now),
                }
            }
        }
    }

    fn send(&mut self, index: usize, operation: Operation) {
        self.servers[index].pending = Some(operation);
        self.unsent.push((index, operation));
    }

    fn send_all(&mut self, operation: Operation) {
        for index in 0..self.servers.len() {
            self.send(index, operation);
        }
    }

    fn is_majority(&self, condition: impl Fn(&Server) -> bool) -> bool {
        2 * self.servers.iter().filter(|server| condition(server)).count() > self.servers.len()
    }

    /// Checks whether a majority of the servers has granted the same token. If the tokens still
    /// differ after all servers have replied, raises the smaller tokens.
    fn decide(&mut self, now: BootTime) {
        if !self.is_majority(|server| server.pending.is_some() || server.token().is_some()) {
            let is_refusal = |server: &Server| server.reply == Some(Reply::NotHeld);
            // A minority of dead servers must not make a held lock look like an outage.
            let is_held = self.servers.iter().any(is_refusal)
                && self.is_majority(|server| server.reply != Some(Reply::Unknown));
            return self.end(Phase::Failed { is_held });
        }
        let mut tokens: Vec<Token> = self.servers.iter().filter_map(Server::token).collect();
        tokens.sort_unstable();
        // Choose the smallest token that a majority of the servers can reach. LOCK.EXTEND can raise
        // a token, but cannot lower it.
        let Some(&token) = tokens.get(self.servers.len() / 2) else { return };
        if self.is_majority(|server| server.token() == Some(token)) {
            self.phase = Phase::Held(token);
        } else if self.servers.iter().all(|server| server.pending.is_none()) {
            // This waits for all replies, because a later reply may make LOCK.EXTEND unnecessary.
            self.deadline = now + self.timing.timeout;
            for index in 0..self.servers.len() {
                if self.servers[index].token().is_some_and(|lower| lower < token) {
                    self.send(index, Operation::Extend(token));
                }
            }
        }
    }

    fn next_round(&self) -> BootTime {
        self.round_start + self.timing.ttl / ROUNDS_PER_LEASE
    }

    /// Processes a server's reply while the client holds the lock.
    fn continue_round(&mut self, index: usize, operation: Operation, reply: Reply, token: Token) {
        match (operation, reply) {
            // LOCK.EXTEND never lowers a token, so the reply can contain a larger token than
            // `token`.
            (Operation::Extend(_), Reply::Held(held)) if held >= token => {
                // A server that has lost the lock cannot confirm the current extension, because
                // another owner may have held the lock in the meantime.
                self.servers[index].kept.get_or_insert(true);
                if self.is_majority(|server| server.kept == Some(true)) {
                    self.valid_until = valid_until(self.round_start, self.timing.ttl);
                }
            }
            (Operation::Extend(_), Reply::NotHeld) => {
                self.servers[index].kept = Some(false);
                if !self.is_majority(|server| server.kept != Some(false)) {
                    return self.lose(Loss::Ended);
                }
                self.send(index, Operation::Acquire(token));
            }
            _ => {}
        }
    }

    /// Sends nothing, because the work may still run. A server that has crashed, or has evicted the
    /// lock, keeps the key closed until the release.
    fn lose(&mut self, loss: Loss) {
        self.phase = Phase::Lost(loss);
    }

    /// Releases the lock on all servers, because even a server that has not replied may have
    /// granted it.
    fn end(&mut self, phase: Phase) {
        self.phase = phase;
        self.send_all(Operation::Release);
    }
}
