//! Moves holds between the lock table, the forgotten holds and the lease file.

use super::forgotten::Keyless;
use super::hold::{Hold, Lock};
use super::store::Locks;
use super::table::KeyRef;
use super::token::Token;
use crate::formats::lease_file::{Entry, HashedKey};
use crate::output::{Effect, HoldChange, Outbox};
use crate::restart::ledger::{FileState, Ledger};
use crate::time::BootTime;

impl Locks {
    /// Begins an empty file with all entries, or gives up the file.
    pub fn begin_file(&mut self, state: FileState) {
        let old = std::mem::replace(&mut self.ledger, Ledger::new(state));
        if !old.is_on() && !self.ledger.is_on() {
            return;
        }
        self.forgotten.write_all(&mut self.ledger);
        self.for_each_hold(|ledger, at, hold| {
            hold.entry =
                at.and_then(|at| ledger.write(None, || Entry::of(HashedKey::of(at), hold)));
        });
    }

    /// Visits all holds. The key is `None` for a lock that has been flushed.
    fn for_each_hold(&mut self, mut visit: impl FnMut(&mut Ledger, Option<&KeyRef>, &mut Hold)) {
        for slot in 0..self.table.slots() {
            let id = self.table.at(slot).map(|(id, _)| id);
            let Some(lock) = id.and_then(|id| self.table.get_mut(id)) else { continue };
            let at =
                self.spaces.db_of(lock.space).map(|db| KeyRef { db, key: &lock.key, lock: id });
            for hold in lock.holds.iter_mut() {
                visit(&mut self.ledger, at.as_ref(), hold);
            }
        }
    }

    /// Counts a write with this token, so that a start can tell whether its snapshot has the write.
    pub fn count_write(&mut self, at: &KeyRef<'_>, token: Token) {
        let holds = at.lock.and_then(|id| self.table.get_mut(id)).map(|lock| &mut *lock.holds);
        if let Some(hold) = holds.into_iter().flatten().find(|hold| hold.token == token) {
            hold.writes = hold.writes.wrapping_add(1);
            hold.entry = self.ledger.write(hold.entry, || Entry::of(HashedKey::of(at), hold));
        }
    }

    /// Changes the count of each hold's writes, so that no earlier snapshot seems to have them all.
    pub fn count_unseen_writes(&mut self, now: BootTime) {
        // A master's record can have lowered the count, so a small step could meet an earlier one.
        let step = now.as_ns() as u32 | 1;
        self.for_each_hold(|_, _, hold| hold.writes = hold.writes.wrapping_add(step));
    }

    /// Clears the entries of a flush at once. A crash must not bring a flushed hold back.
    pub(super) fn flush_entries(&mut self, db: Option<u32>, had_locks: bool) {
        self.drop_keyless(|it| db.is_none_or(|db| db == it));
        if had_locks && self.ledger.is_on() {
            self.for_each_hold(|ledger, at, hold| {
                ledger.clear(hold.entry.take_if(|_| at.is_none()))
            });
        }
    }

    pub fn drop_keyless(&mut self, is_dropped: impl Fn(u32) -> bool) {
        self.forgotten.set_removed(Vec::new(), &mut self.ledger);
        for (_, id) in self.forgotten.take_dbs(is_dropped) {
            self.ledger.clear(id);
        }
    }

    /// Gives the entries of two databases their new numbers.
    pub(super) fn swap_entries(&mut self, a: u32, b: u32) {
        self.forgotten.set_removed(Vec::new(), &mut self.ledger);
        let mut moved = self.forgotten.take_dbs(|db| db == a || db == b);
        for (entry, id) in &mut moved {
            entry.key.db = if entry.key.db == a { b } else { a };
            self.ledger.write(*id, || *entry);
            self.ledger.promise(entry.until);
        }
        self.forgotten.add(moved, &mut self.ledger);
        if self.ledger.is_on() && (self.may_be_in(Some(a)) || self.may_be_in(Some(b))) {
            self.for_each_hold(|ledger, at, hold| {
                if let Some(at) = at.filter(|at| at.db == a || at.db == b) {
                    hold.entry = ledger.write(hold.entry, || Entry::of(HashedKey::of(at), hold));
                    ledger.promise(hold.locked_until());
                }
            });
        }
    }

    /// Keeps the entries of a lock that the server has removed, because it may be evicting it.
    pub(super) fn keep_entries(&mut self, lock: &Lock) {
        let Some(db) = self.db_of(lock) else {
            return lock.holds.iter().for_each(|hold| self.ledger.clear(hold.entry));
        };
        let key = HashedKey::of(&KeyRef { db, key: &lock.key, lock: None });
        let keep = |hold: &Hold| -> Keyless {
            let entry = Entry { live: None, ..Entry::of(key, hold) };
            (entry, self.ledger.write(hold.entry, || entry))
        };
        let holds = lock.holds.iter().map(keep).chain(self.forgotten.take_key(key)).collect();
        self.forgotten.set_removed(holds, &mut self.ledger);
    }

    pub fn on_eviction(&mut self, at: &KeyRef<'_>) {
        self.forgotten.on_eviction(HashedKey::of(at), &mut self.ledger);
    }

    /// Drops the forgotten holds that have ended, and the entries of a key that was deleted.
    #[cold]
    pub fn expire_entries(&mut self, now: BootTime) {
        self.forgotten.set_removed(Vec::new(), &mut self.ledger);
        self.forgotten.expire(now, &mut self.ledger);
    }

    /// Adds the holds that the lease file has, and the data lacks.
    pub fn forget(&mut self, entries: impl Iterator<Item = Entry>) {
        // The AOF's last DEL is long over.
        self.forgotten.set_removed(Vec::new(), &mut self.ledger);
        self.forgotten.add_found(entries);
        self.extend_last_end(self.forgotten.last_end().unwrap_or_default());
    }

    /// Turns the forgotten holds of a key into cooldowns. They need no room in the lock, because
    /// each one must keep the key closed until its own owner has stopped.
    #[cold]
    pub fn recall(&mut self, now: BootTime, at: &mut KeyRef<'_>, out: &mut Outbox) {
        for (entry, id) in self.forgotten.take_key(HashedKey::of(at)) {
            let token = entry.token;
            // RESTORE can have brought the hold back.
            if entry.until <= now || self.holds(at).iter().any(|hold| hold.token == token) {
                self.ledger.clear(id);
                continue;
            }
            let mut hold = entry.cooldown();
            hold.entry = id;
            let lock = self.insert(at, hold);
            out.emit(at, Effect::Hold { lock, token, change: HoldChange::Merged });
        }
    }

    /// Adds forgotten holds of this replica's master.
    pub fn copy_forgotten(&mut self, entries: impl Iterator<Item = Entry>) {
        let holds = entries.map(|entry| (entry, self.ledger.write(None, || entry))).collect();
        self.forgotten.add(holds, &mut self.ledger);
        self.extend_last_end(self.forgotten.last_end().unwrap_or_default());
    }

    /// Drops one forgotten hold of a key, or all, because this replica's master has recalled them.
    #[cold]
    pub fn drop_forgotten(&mut self, at: &KeyRef<'_>, token: Option<Token>) {
        let key = HashedKey::of(at);
        let holds = match token {
            Some(token) => Vec::from_iter(self.forgotten.take((key, token))),
            None => self.forgotten.take_key(key),
        };
        holds.into_iter().for_each(|(_, id)| self.ledger.clear(id));
    }

    /// Lets all forgotten holds end now.
    pub fn free_forgotten(&mut self, now: BootTime) {
        self.drop_keyless(|_| true);
        if self.forgotten.recalled == 0 {
            return;
        }
        let mut slots = Vec::new();
        self.for_each_hold(|_, at, hold| {
            if hold.is_forgotten() {
                hold.until = hold.until.min(now);
                slots.extend(at.and_then(|at| at.lock).map(|id| id.slot()));
            }
        });
        slots.into_iter().for_each(|slot| self.leases.ring_by(slot, now));
    }

    /// Panics if the counts of the forgotten holds or of the entries are wrong.
    pub(super) fn check_entries(&self) {
        let holds = || self.table.iter().flat_map(|(_, lock)| lock.holds.iter());
        assert_eq!(holds().filter(|hold| hold.is_forgotten()).count(), self.forgotten.recalled);
        let is_on = self.ledger.is_on();
        assert!(self.all_holds().all(|(_, _, hold)| hold.entry.is_some() == is_on), "no entry");
        let of_holds = holds().filter_map(|hold| hold.entry);
        let mut ids = Vec::from_iter(of_holds.chain(self.forgotten.entry_ids()));
        assert_eq!(ids.len(), self.ledger.used(), "an entry has no hold");
        ids.sort_unstable();
        assert!(ids.array_windows().all(|[a, b]| a != b), "two holds have one entry");
    }
}
