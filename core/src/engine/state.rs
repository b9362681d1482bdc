//! The parts of the engine, and what every change of a lock begins with.

use crate::failover::doubt::{Doubt, MAX_CONFIRMATION};
use crate::failover::role::Role;
use crate::locks::hold::{ClientId, Hold, Lease};
use crate::locks::store::Locks;
use crate::locks::table::{KeyRef, LockId};
use crate::locks::token::Tokens;
use crate::output::{Outbox, Refusal};
use crate::settings::Settings;
use crate::time::{BootTime, Millis, Now};
use crate::waiting::undelivered::HoldId;
use crate::waiting::{cancelled::Cancelled, connections::Connections, queue::Queues};
use std::collections::{BTreeMap, BTreeSet};

/// The largest number of replicas with which one confirmation is enough. With three replicas, a
/// new master could confirm its grants with a replica that has missed those of the old master.
pub const MAX_REPLICAS: usize = 2;

/// All locks of one server.
#[derive(Debug, Default)]
pub struct Engine {
    pub(super) locks: Locks,
    pub(super) tokens: Tokens,
    pub(super) queues: Queues,
    pub(super) cancelled: Cancelled,
    pub(super) connections: Connections,
    pub(super) role: Role,
    pub(super) doubt: Doubt,
    /// The number of replicas that follow this server.
    pub(super) replicas: usize,
    /// The end of each lease that this server has confirmed to the owner.
    pub(super) told: BTreeMap<HoldId, BootTime>,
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
            if before != hold.token {
                let told = self.told.remove(&(lock, before));
                self.told.extend(told.map(|until| ((lock, hold.token), until)));
            }
            match client {
                Some(client) => {
                    undelivered.expect(client, (lock, hold.token), Lease { until, cooldown })
                }
                None => undelivered.forget((lock, before)),
            }
        });
    }

    /// Returns the remaining time of the quarantine, or `None` if the server may grant locks.
    pub fn quarantine_left(&self, now: Now) -> Option<Millis> {
        self.role.quarantine_left(now, &self.settings).max(self.doubt_left(now))
    }

    /// Returns the time for which the server is in doubt.
    pub(super) fn doubt_left(&self, now: Now) -> Option<Millis> {
        if !self.settings.confirm_grants {
            return None;
        }
        let left = (!self.doubt.may_grant(now.boot)).then(|| match self.has_short_doubt(now) {
            true => MAX_CONFIRMATION,
            false => now.boot.until(self.doubt.until()),
        });
        left.max((self.replicas > MAX_REPLICAS).then_some(MAX_CONFIRMATION))
    }

    /// Returns whether another replica can settle the doubt, which takes milliseconds.
    pub(super) fn has_short_doubt(&self, now: Now) -> bool {
        self.settings.confirm_grants && self.doubt.open.is_some() && now.boot >= self.doubt.until
    }

    /// Returns the time until which the owner of all `holds` knows that it has them.
    pub(super) fn told_until(&self, holds: &[HoldId]) -> BootTime {
        let told = holds.iter().map(|hold| self.told.get(hold).copied().unwrap_or_default());
        told.min().unwrap_or_default()
    }

    /// Fails while another master may grant the lock of this hold. A longer lease would then give
    /// the lock two holders.
    pub(super) fn may_renew(&self, now: Now, lock: LockId, hold: &Hold) -> Result<(), Refusal> {
        let by_old_master = self.role.doubt_until.filter(|until| hold.until <= *until);
        let until = by_old_master.max(self.role.stall_until(now, &self.settings));
        let left = until.filter(|until| now.boot < *until).map(|until| now.boot.until(until));
        let may_extend = || self.doubt.may_extend(now.boot, self.told_until(&[(lock, hold.token)]));
        let left = left.max(self.doubt_left(now).filter(|_| !may_extend()));
        left.map_or(Ok(()), |left| Err(Refusal::Quarantine(left)))
    }
}
