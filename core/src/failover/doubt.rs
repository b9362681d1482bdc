//! Doubt: whether another master may have granted locks that this server does not know.
//!
//! With `redislock.confirm-grants`, a client hears of a grant only after a replica has it. So a
//! server can miss a grant only if a server that knew it has forgotten it, and a server forgets
//! only when it joins another one by a full resynchronization. Then both servers are in doubt until
//! every lease that may have been forgotten has expired. A partial resynchronization raises no
//! doubt, because the joining server knew nothing that the other one does not know.
//!
//! Each server keeps its doubt in memory. Promotions and demotions do not change it.
//!
//! `core/tests/failover/` checks these rules in all short sequences of events.

use crate::time::{BootTime, Millis};

/// The longest time for which a grant waits for its confirmation by a replica. A grant that is
/// confirmed later does not count.
pub const MAX_CONFIRMATION: Millis = Millis::new(1_000);

/// How long a reply may take to reach a client that has waited. After a failover, most confirmations
/// arrive late, so the time that [`MAX_CONFIRMATION`] leaves is not enough.
const MAX_DELIVERY: Millis = Millis::new(1_000);

/// Returns the longest lease that a server records. The lease of a waiter begins before the waiter
/// learns of it, so the server records a lease that is longer than the requested one.
pub const fn longest_lease(max_ttl: Millis) -> Millis {
    let late = MAX_CONFIRMATION.get() + MAX_DELIVERY.get();
    Millis::new(max_ttl.get().saturating_add(late))
}

/// The doubt of one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Doubt {
    /// The time at which the doubt ends.
    pub until: BootTime,
    /// The latest join, if another replica can still show that nothing was forgotten.
    pub open: Option<Join>,
}

/// A full resynchronization of a replica, while another replica was connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Join {
    /// The time at which the doubt ends, if nothing ends it earlier.
    pub until: BootTime,
    /// The replication offset of this server when it noticed the join.
    pub offset: u64,
    /// The connection of the other replica.
    pub witness: u64,
}

impl Doubt {
    /// This server begins to load a snapshot of another server.
    pub fn load(&mut self, now: BootTime, max_ttl: Millis) {
        self.until = self.until.max(now.after(longest_lease(max_ttl)));
    }

    /// A replica has joined this server by a full resynchronization. The caller must report this
    /// before it counts the next confirmation, also if this server has been promoted since.
    ///
    /// `offset` is the current replication offset of this server. `witness` is the connection of
    /// another replica that followed this server already before the join. Every connection of a
    /// replica has a number of its own.
    pub fn join(&mut self, now: BootTime, max_ttl: Millis, offset: u64, witness: Option<u64>) {
        // An earlier join stays open only if the same replica can settle both.
        if let Some(earlier) = self.open.take_if(|it| Some(it.witness) != witness) {
            self.until = self.until.max(earlier.until);
        }
        let until = self.open.map_or(now, |it| it.until).max(now.after(longest_lease(max_ttl)));
        match witness {
            Some(witness) => self.open = Some(Join { until, offset, witness }),
            None => self.until = self.until.max(until),
        }
    }

    /// A replica has confirmed to this master that it has everything up to `offset`. Returns
    /// whether this settles a join.
    ///
    /// A replica that still follows this master after the join has not helped another master to
    /// grant locks. So the server that joined knew no such locks.
    pub fn confirm(&mut self, replica: u64, offset: u64) -> bool {
        self.open.take_if(|it| it.witness == replica && it.offset < offset).is_some()
    }

    /// Returns the time until which this server must not grant locks.
    pub fn until(&self) -> BootTime {
        self.open.map_or(self.until, |it| it.until.max(self.until))
    }

    /// Returns whether this server may grant a lock.
    pub fn may_grant(&self, now: BootTime) -> bool {
        now >= self.until()
    }

    /// Returns whether an owner may extend its lease. `known_until` is the end of the lease that
    /// this master has confirmed to the owner, as the master measures it.
    ///
    /// A repeated ACQUIRE needs [`Doubt::may_grant`] instead, because its owner may have released
    /// the lock on another master.
    pub fn may_extend(&self, now: BootTime, known_until: BootTime) -> bool {
        self.may_grant(now) || now < known_until
    }

    /// Returns whether a client may learn of a change that a replica has confirmed. `applied` is the
    /// time of the change. `known_until` is as in [`Doubt::may_extend`] for extended leases, and
    /// zero for everything else.
    pub fn may_answer(&self, now: BootTime, applied: BootTime, known_until: BootTime) -> bool {
        now <= applied.after(MAX_CONFIRMATION) && self.may_extend(now, known_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_TTL: Millis = Millis::new(10_000);
    /// The length of a doubt.
    const LONGEST_MS: u64 = 12_000;

    fn at(ms: u64) -> BootTime {
        BootTime::default().after(Millis::new(ms))
    }

    #[test]
    fn a_new_server_may_grant_at_once() {
        assert!(Doubt::default().may_grant(at(0)));
    }

    #[test]
    fn a_snapshot_stops_grants_for_the_longest_lease() {
        let mut doubt = Doubt::default();
        doubt.load(at(5), MAX_TTL);
        assert!(!doubt.may_grant(at(5)) && !doubt.may_grant(at(4 + LONGEST_MS)));
        assert!(doubt.may_grant(at(5 + LONGEST_MS)));
    }

    #[test]
    fn another_replica_ends_the_doubt_of_a_join() {
        let mut doubt = Doubt::default();
        doubt.join(at(5), MAX_TTL, 100, Some(1));
        assert!(!doubt.confirm(1, 100), "the master sent this before the join");
        assert!(!doubt.confirm(2, 101), "the joined replica proves nothing");
        assert!(!doubt.may_grant(at(6)));
        assert!(doubt.confirm(1, 101));
        assert!(doubt.may_grant(at(6)));
    }

    #[test]
    fn a_join_without_another_replica_stops_grants_for_the_longest_lease() {
        let mut doubt = Doubt::default();
        doubt.join(at(5), MAX_TTL, 100, None);
        assert!(!doubt.confirm(1, 200));
        assert_eq!(doubt.until(), at(5 + LONGEST_MS));
    }

    #[test]
    fn a_doubt_that_ends_early_leaves_the_earlier_ones() {
        let mut doubt = Doubt::default();
        doubt.join(at(1), MAX_TTL, 100, Some(1));
        // The first replica has reconnected fully, so it can no longer settle the first join.
        doubt.join(at(2), MAX_TTL, 200, Some(2));
        assert!(!doubt.confirm(1, 300));
        assert!(doubt.confirm(2, 300));
        assert_eq!(doubt.until(), at(1 + LONGEST_MS));
    }

    #[test]
    fn one_replica_settles_several_joins() {
        let mut doubt = Doubt::default();
        doubt.join(at(1), MAX_TTL, 100, Some(1));
        doubt.join(at(2), MAX_TTL, 200, Some(1));
        assert!(!doubt.confirm(1, 150), "this was sent before the second join");
        assert!(doubt.confirm(1, 201));
        assert!(doubt.may_grant(at(3)));
    }

    #[test]
    fn a_late_confirmation_does_not_count() {
        let doubt = Doubt::default();
        assert!(doubt.may_answer(at(1_005), at(5), at(0)));
        assert!(!doubt.may_answer(at(1_006), at(5), at(0)));
    }

    #[test]
    fn a_grant_that_waits_when_a_doubt_begins_is_not_answered() {
        let mut doubt = Doubt::default();
        doubt.join(at(6), MAX_TTL, 100, None);
        assert!(!doubt.may_answer(at(7), at(5), at(0)));
    }

    #[test]
    fn in_doubt_an_owner_can_extend_only_the_lease_that_it_knows() {
        let mut doubt = Doubt::default();
        doubt.join(at(100), MAX_TTL, 100, Some(1));
        assert!(doubt.may_extend(at(101), at(102)));
        assert!(doubt.may_answer(at(101), at(100), at(102)));
        assert!(!doubt.may_extend(at(102), at(102)));
        assert!(!doubt.may_answer(at(102), at(101), at(102)));
        assert!(doubt.may_extend(at(100 + LONGEST_MS), at(102)));
    }
}
