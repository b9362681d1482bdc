//! What must be true after each step.

use super::{KEYS, OWNERS, World};
use crate::support::naive;
use crate::support::server::{Key, Server};
use redis_lock_core::{BootTime, Bytes, ClientId, Hold, LockId, Millis, Mode, Options, Token};
use std::collections::BTreeMap;

impl World {
    /// Checks the locks, the wait queues, LOCK.LIST and the replica after each step.
    pub fn check(&mut self) {
        self.prepare(&[]);
        self.master.engine.check_invariants();
        assert_eq!(self.master.engine.quarantine(self.now), self.naive.quarantine);
        for key in (0..2).flat_map(|db| KEYS.map(|key| (db, Bytes::from(key)))) {
            self.check_key(&key);
        }
        self.check_list();
        if self.cut_off.is_none() {
            for command in std::mem::take(&mut self.master.sent) {
                self.replica.execute(self.now, command);
            }
            self.replica.sent.clear();
            self.received = self.steps;
            self.replica.engine.check_invariants();
            self.compare_replica();
            self.update_copies();
        }
    }

    /// Updates the expected wait queues of the replica, and compares them with the actual queues.
    fn update_copies(&mut self) {
        self.copies.extend(std::mem::take(&mut self.naive.joined));
        if self.master.engine.has_departures() {
            return;
        }
        self.copies.retain(|copy| self.naive.waiters.iter().any(|it| it.id == copy.id));
        for key in (0..2).flat_map(|db| KEYS.map(|key| (db, Bytes::from(key)))) {
            check_queue(&self.replica, self.now.boot, &key, &self.copies);
        }
    }

    /// Checks that LOCK.LIST returns each lock exactly once.
    fn check_list(&self) {
        let mut cursor = 0;
        let mut listed = Vec::new();
        loop {
            let (next, locks) = self.master.engine.list(self.now.boot, cursor, 2);
            listed.extend(locks.into_iter().map(|lock| (lock.db, lock.key)));
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        listed.sort();
        let mut expected: Vec<Key> = self.naive.holds.iter().map(|hold| hold.key.clone()).collect();
        expected.sort();
        expected.dedup();
        assert_eq!(listed, expected, "LOCK.LIST (left: engine, right: rules)");
    }

    fn check_key(&self, key: &Key) {
        let now = self.now.boot;
        let naive = &self.naive;
        let at = self.master.at(key.0, &key.1);
        let info = self.master.engine.info(now, &at, None, usize::MAX);
        let mut held: Vec<_> = info.held_by.iter().map(|hold| seen(now, hold)).collect();
        let holds = naive.holds.iter().filter(|hold| hold.key == *key);
        let mut expected: Vec<_> = holds.clone().map(expected).collect();
        held.sort();
        expected.sort();
        assert_eq!(held, expected, "the holds of {key:?} (left: engine, right: rules)");
        for owner in OWNERS.map(str::as_bytes) {
            let may_read = holds.clone().any(|hold| *hold.owner == *owner && !hold.is_cooling);
            assert_eq!(self.master.engine.is_held_by(now, &at, owner), may_read, "OWNER, {key:?}");
        }
        let most = holds.clone().map(|hold| usize::from(hold.mode.holders())).min();
        assert!(most.is_none_or(|most| held.len() <= most), "one-holder: {held:?}");
        check_queue(&self.master, now, key, &naive.waiters);
    }

    /// Checks that the replica has the same holds as its master, and that no hold expires earlier
    /// on the replica.
    fn compare_replica(&self) {
        let holds = |server: &Server, id: &LockId| {
            let holds = server.engine.lock(*id).map(|lock| lock.holds.iter().cloned());
            let mut holds: Vec<Hold> = holds.into_iter().flatten().collect();
            holds.sort_by_key(|hold| hold.token);
            holds
        };
        let of = |server: &Server| -> BTreeMap<Key, Vec<Hold>> {
            let locks = server.keys.iter().map(|(key, id)| (key.clone(), holds(server, id)));
            locks.filter(|(_, holds)| !holds.is_empty()).collect()
        };
        let mut master = of(&self.master);
        let mut replica = of(&self.replica);
        for (key, holds) in &mut master {
            for (hold, copy) in holds.iter_mut().zip(replica.get_mut(key).into_iter().flatten()) {
                assert!(copy.until >= hold.until, "the replica ends it earlier: {hold:?} {copy:?}");
                let latest = hold.until.max(self.now.boot).after(self.lag).after(Millis::new(1));
                assert!(copy.until <= latest, "the replica ends it late: {hold:?} {copy:?}");
                copy.until = hold.until;
                let session = hold.options().session.map(|_| ClientId::ELSEWHERE);
                hold.set_options(Options { session, ..*hold.options() });
            }
        }
        assert_eq!(master, replica, "the replica differs (left: master)");
    }
}

/// Checks that the wait queue of a key contains exactly the given waiters, in the same order.
fn check_queue(server: &Server, now: BootTime, key: &Key, waiters: &[naive::Waiter]) {
    let info = server.engine.info(now, &server.at(key.0, &key.1), None, usize::MAX);
    let queue: Vec<_> = info.queue.iter().map(|it| (&it.owner, it.mode)).collect();
    let waiters = waiters.iter().filter(|it| it.keys.contains(key));
    let expected: Vec<_> = waiters.map(|it| (&it.owner, it.spec.options.mode)).collect();
    assert_eq!(queue, expected, "the queue of {key:?} (left: engine, right: rules)");
}

/// The parts of a hold that the engine and the reference model have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Compared {
    owner: Bytes,
    token: Token,
    mode: Mode,
    is_live: bool,
    until: BootTime,
    cooldown: Millis,
    session: Option<ClientId>,
}

fn seen(now: BootTime, hold: &Hold) -> Compared {
    let is_live = hold.is_live(now);
    Compared {
        owner: Bytes::from(&*hold.owner),
        token: hold.token,
        mode: hold.mode(),
        is_live,
        until: if is_live { hold.until } else { hold.locked_until() },
        cooldown: hold.options().cooldown,
        session: hold.options().session.filter(|_| is_live),
    }
}

fn expected(hold: &naive::Hold) -> Compared {
    let naive::Hold { token, mode, until, cooldown, session, .. } = *hold;
    let owner = hold.owner.clone();
    Compared { owner, token, mode, is_live: !hold.is_cooling, until, cooldown, session }
}
