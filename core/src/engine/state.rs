//! The parts of the engine, and what every change of a lock begins with.

use crate::failover::quarantine::{Act, Quarantine};
use crate::failover::role::Role;
use crate::locks::hold::{ClientId, Hold, Lease};
use crate::locks::store::Locks;
use crate::locks::table::KeyRef;
use crate::locks::token::Tokens;
use crate::output::{Outbox, Refusal};
use crate::settings::Settings;
use crate::time::Now;
use crate::waiting::{cancelled::Cancelled, connections::Connections, queue::Queues};
use std::collections::BTreeSet;

/// All locks of one server.
#[derive(Debug, Default)]
pub struct Engine {
    pub(super) locks: Locks,
    pub(super) tokens: Tokens,
    pub(super) queues: Queues,
    pub(super) cancelled: Cancelled,
    pub(super) connections: Connections,
    pub(super) role: Role,
    /// The number of slots of the lock table that have been compared with the latest notes.
    pub(super) compared: u32,
    /// The number of replies that got no confirmation in time.
    pub(super) unconfirmed: u64,
    pub(super) settings: Settings,
    pub(super) out: Outbox,
    /// In debug builds, the connections that are owed a reply.
    pub(super) owed: BTreeSet<ClientId>,
}

impl Engine {
    /// Ends the holds of a key that are abandoned, have expired, or have lost their connection.
    pub(super) fn settle(&mut self, now: Now, at: &mut KeyRef<'_>) {
        self.locks.settle(now.boot, at, &mut self.out);
        if let Some(holds) = at.lock.and_then(|id| self.connections.undelivered.take_abandoned(id))
        {
            holds.into_iter().for_each(|it| self.locks.take_back(now.boot, at, it, &mut self.out));
            self.locks.settle(now.boot, at, &mut self.out);
        }
    }

    /// Applies `change` to the owner's live hold. If `client` is given, the longer lease is taken
    /// back unless a reply reaches the owner. Otherwise the owner is alive and knows of the hold, so
    /// the hold stays even if the reply to its first request is lost.
    pub(super) fn renew(
        &mut self,
        now: Now,
        at: &KeyRef<'_>,
        owner: &[u8],
        client: Option<ClientId>,
        change: impl FnOnce(&mut Hold),
    ) {
        let Some(lock) = at.lock else { return };
        let Some(index) = self.locks.get(lock).and_then(|it| it.find_live(now.boot, owner)) else {
            return;
        };
        let undelivered = &mut self.connections.undelivered;
        self.locks.change(at, index, &mut self.out, |hold| {
            let (before, until, cooldown) = (hold.token, hold.until, hold.terms().cooldown);
            change(hold);
            self.tokens.observe(at.key, hold.token);
            match client {
                Some(client) => {
                    undelivered.expect(client, (lock, hold.token), Lease { until, cooldown })
                }
                None => undelivered.forget((lock, before)),
            }
        });
    }

    /// Returns why and for how long the server grants no locks to waiters, or `None` if it does.
    pub fn quarantine(&self, now: Now) -> Option<Quarantine> {
        Quarantine::of(&self.role, &self.settings, now, Act::Grant)
    }

    /// Fails if the server may not know enough for this act.
    pub(super) fn may(&self, now: Now, act: Act) -> Result<(), Refusal> {
        let quarantine = Quarantine::of(&self.role, &self.settings, now, act);
        quarantine.map_or(Ok(()), |it| Err(Refusal::Quarantine(it)))
    }
}
