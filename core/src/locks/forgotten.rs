//! Forgotten holds: a restart or an eviction has taken them, but their owners may still be at work.
//!
//! The server knows only the hashes of such a hold's key and owner. So the hold has no key until
//! the next request for that key *recalls* it. From then on, it is a cooldown of a special owner.

use super::hold::{EntryId, Hold, Options, Stage};
use super::table::KeyRef;
use super::token::Token;
use crate::formats::lease_file::{Entry, HashedKey, Live};
use crate::restart::ledger::Ledger;
use crate::time::BootTime;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// The owner of a recalled hold is this text, and the hash of the real owner.
const OWNER_PREFIX: &str = "redislock:forgotten:";
/// The maximum number of holds that one call of [`Forgotten::expire`] drops.
const MAX_EXPIRED: usize = 1_024;

type Name = (HashedKey, Token);
/// A hold without a key, and its place in the lease file.
pub(super) type Keyless = (Entry, Option<EntryId>);

impl HashedKey {
    pub fn of(at: &KeyRef<'_>) -> Self {
        Self { db: at.db, hash: xxh3_64(at.key) }
    }
}

impl Entry {
    #[inline]
    pub fn of(key: HashedKey, hold: &Hold) -> Self {
        let Options { stage, mode, cooldown, .. } = *hold.options();
        Self {
            key,
            token: hold.token,
            owner: hold.forgotten_owner().unwrap_or_else(|| xxh3_64(&hold.owner)),
            mode,
            until: hold.locked_until(),
            live: (stage == Stage::Live).then_some(Live { cooldown, writes: hold.writes }),
        }
    }

    /// Returns the cooldown that stands for the entry's hold.
    pub fn cooldown(&self) -> Hold {
        let options = Options { stage: Stage::Cooling, mode: self.mode, ..Options::USUAL };
        let owner = format!("{OWNER_PREFIX}{:016x}", self.owner);
        Hold::new(owner.as_bytes(), self.token, self.until, options)
    }
}

impl Hold {
    /// Returns the hash of the real owner, if this is a forgotten hold.
    #[inline]
    fn forgotten_owner(&self) -> Option<u64> {
        if self.stage() == Stage::Live {
            return None;
        }
        let digits = self.owner.strip_prefix(OWNER_PREFIX.as_bytes())?;
        u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    }

    /// Returns whether this is the cooldown of a hold that a restart or an eviction has taken.
    pub fn is_forgotten(&self) -> bool {
        self.forgotten_owner().is_some()
    }

    /// Returns whether this is a forgotten hold of `owner`.
    pub(crate) fn was_of(&self, owner: &[u8]) -> bool {
        self.forgotten_owner().is_some_and(|hash| hash == xxh3_64(owner))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Forgotten {
    keyless: BTreeMap<Name, Keyless>,
    ends: BTreeSet<(BootTime, Name)>,
    /// The holds of the key that the server has removed last. Their entries stay in the file
    /// until a later event shows whether the server has evicted the key.
    removed: Vec<Keyless>,
    /// The number of forgotten holds that have a key.
    pub(super) recalled: usize,
}

impl Forgotten {
    pub fn len(&self) -> usize {
        self.keyless.len() + self.recalled
    }

    pub fn has_keyless(&self) -> bool {
        !self.keyless.is_empty()
    }

    /// Returns the latest end of a hold without a key.
    pub fn last_end(&self) -> Option<BootTime> {
        self.ends.last().map(|(end, _)| *end)
    }

    pub fn keyless(&self) -> impl Iterator<Item = &Entry> {
        self.keyless.values().map(|(entry, _)| entry)
    }

    /// Returns the holds that a request for this key would recall.
    pub fn of_key(&self, key: HashedKey) -> impl Iterator<Item = &Entry> {
        let later = self.keyless.range((key, Token::FIRST)..).map(|(_, (entry, _))| entry);
        later.take_while(move |entry| entry.key == key)
    }

    /// Adds holds. A hold replaces a known one with the same key and token.
    pub(super) fn add(&mut self, holds: Vec<Keyless>, ledger: &mut Ledger) {
        for (entry, id) in holds {
            let known = self.take(entry.name());
            ledger.clear(known.and_then(|(_, id)| id));
            self.ends.insert((entry.until, entry.name()));
            self.keyless.insert(entry.name(), (Entry { live: None, ..entry }, id));
        }
    }

    /// Adds many different holds much faster than [`Forgotten::add`]. The server has no file yet.
    pub(super) fn add_found(&mut self, entries: impl Iterator<Item = Entry>) {
        let new = entries.filter(|entry| !self.keyless.contains_key(&entry.name()));
        let new = new.map(|entry| (entry.name(), (Entry { live: None, ..entry }, None)));
        let mut new = BTreeMap::from_iter(new);
        self.ends.append(&mut new.iter().map(|(name, (entry, _))| (entry.until, *name)).collect());
        self.keyless.append(&mut new);
    }

    pub(super) fn take(&mut self, name: Name) -> Option<Keyless> {
        let hold = self.keyless.remove(&name)?;
        self.ends.remove(&(hold.0.until, name));
        Some(hold)
    }

    pub(super) fn take_key(&mut self, key: HashedKey) -> Vec<Keyless> {
        let names = Vec::from_iter(self.of_key(key).map(Entry::name));
        names.into_iter().filter_map(|name| self.take(name)).collect()
    }

    /// Takes the holds without a key in the databases that `is_wanted` accepts.
    pub(super) fn take_dbs(&mut self, is_wanted: impl Fn(u32) -> bool) -> Vec<Keyless> {
        self.ends.retain(|(_, (key, _))| !is_wanted(key.db));
        let holds = self.keyless.extract_if(.., |(key, _), _| is_wanted(key.db));
        holds.map(|(_, hold)| hold).collect()
    }

    /// Keeps the holds of a key that the server has removed, in place of those of the last one.
    pub(super) fn set_removed(&mut self, holds: Vec<Keyless>, ledger: &mut Ledger) {
        for (_, id) in std::mem::replace(&mut self.removed, holds) {
            ledger.clear(id);
        }
    }

    pub fn has_removed(&self) -> bool {
        !self.removed.is_empty()
    }

    /// Turns the holds of the key that the server has just removed into forgotten ones.
    pub(super) fn on_eviction(&mut self, key: HashedKey, ledger: &mut Ledger) {
        if self.removed.first().is_some_and(|(entry, _)| entry.key == key) {
            let holds = std::mem::take(&mut self.removed);
            self.add(holds, ledger);
        }
    }

    /// Drops some holds without a key that have ended.
    pub(super) fn expire(&mut self, now: BootTime, ledger: &mut Ledger) {
        for _ in 0..MAX_EXPIRED {
            let Some(&(_, name)) = self.ends.first().filter(|(end, _)| *end <= now) else { break };
            ledger.clear(self.take(name).and_then(|(_, id)| id));
        }
    }

    pub(super) fn entry_ids(&self) -> impl Iterator<Item = EntryId> {
        self.keyless.values().chain(&self.removed).filter_map(|(_, id)| *id)
    }

    /// Writes all holds without a key into a new file.
    pub(super) fn write_all(&mut self, ledger: &mut Ledger) {
        for (entry, id) in self.keyless.values_mut().chain(&mut self.removed) {
            *id = ledger.write(None, || *entry);
        }
    }
}
