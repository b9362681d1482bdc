//! Compares the data that the server has loaded with the lease file, which can be newer.
//!
//! | a hold from the RDB file or the AOF | clean exit | process crash | machine crash |
//! |---|---|---|---|
//! | has a live entry, and the data has its writes | kept | kept | forgotten |
//! | has another entry | forgotten | forgotten | forgotten |
//! | has no entry | forgotten | ended | forgotten |
//! | has no entry, and the data is newer than the file | kept | kept | forgotten |
//!
//! An entry without a hold is forgotten too.

use super::state::Engine;
use crate::failover::role::JUMP_AT_START;
use crate::formats::lease_file::{Entry, HashedKey, LeaseFile, Stop, Waits};
use crate::locks::hold::{Hold, Options, Stage};
use crate::locks::table::KeyRef;
use crate::locks::token::{Token, Tokens};
use crate::time::{BootTime, Now};
use std::collections::BTreeSet;

/// The lease file, and what the server knows about its data.
struct Judge<'a> {
    now: BootTime,
    file: &'a LeaseFile,
    /// Whether the data has a token that the file lacks. Another server or another release has
    /// then written the data.
    is_data_newer: bool,
    /// The token and the owner's hash of each grant whose writes the data lacks.
    lost_writes: BTreeSet<(Token, u64)>,
}

impl Judge<'_> {
    /// Returns the index of a hold's entry.
    fn find(&self, key: HashedKey, hold: &Hold) -> Option<usize> {
        self.file.entries.binary_search_by_key(&(key, hold.token), Entry::name).ok()
    }

    /// Returns what a loaded hold must become.
    fn correct(&self, key: HashedKey, hold: &Hold, entry: Option<&Entry>) -> Hold {
        let is_exact = self.file.stop != Stop::MachineCrash;
        let in_file = entry.map_or(BootTime::ZERO, |entry| entry.until);
        // A lease does not run down in the data. But only after a crash is the data surely our own.
        let is_own_data = self.file.stop == Stop::Crash && !self.is_data_newer;
        let until = if is_own_data { in_file } else { in_file.max(hold.locked_until()) };
        let mut corrected = hold.clone();
        match entry {
            None if is_exact && self.is_data_newer => {}
            Some(&Entry { live: Some(live), token, owner, .. })
                if is_exact
                    && hold.stage() == Stage::Live
                    && !self.lost_writes.contains(&(token, owner)) =>
            {
                let options = *hold.options();
                corrected.set_options(Options {
                    cooldown: options.cooldown.max(live.cooldown),
                    ..options
                });
                corrected.until = hold.until.max(in_file.before(live.cooldown));
                corrected.writes = live.writes;
            }
            // The next expiry removes a hold that has ended.
            _ if hold.stage() == Stage::Cooling || until <= self.now => {
                let options = *hold.options();
                corrected.set_options(Options { stage: Stage::Cooling, session: None, ..options });
                corrected.until = until.max(self.now);
            }
            _ => corrected = Entry { until, ..Entry::of(key, hold) }.cooldown(),
        }
        corrected
    }
}

impl Engine {
    /// Applies the lease file. `has_aof` says whether the data comes from an AOF.
    pub(super) fn apply_lease_file(&mut self, now: Now, file: &LeaseFile, has_aof: bool) {
        let is_data_newer = self.tokens.stored().largest > file.largest_token;
        let mut judge = Judge { now: now.boot, file, is_data_newer, lost_writes: BTreeSet::new() };
        // An AOF has the writes that follow a hold's last record, but does not count them.
        if !has_aof {
            judge.lost_writes = self.find_lost_writes(&judge);
        }
        let mut is_loaded = vec![false; file.entries.len()];
        for id in self.find_locks(|_| true) {
            let Some(lock) = self.locks.get(id).cloned() else { continue };
            let Some(db) = self.locks.db_of(&lock) else { continue };
            let at = KeyRef { db, key: &lock.key, lock: Some(id) };
            let key = HashedKey::of(&at);
            for (index, hold) in lock.holds.iter().enumerate() {
                let found = judge.find(key, hold).inspect(|found| is_loaded[*found] = true);
                let corrected = judge.correct(key, hold, found.map(|found| &file.entries[found]));
                self.locks.replace(&at, index, corrected, &mut self.out);
            }
        }
        let lost = file.entries.iter().zip(is_loaded).filter(|(_, is_loaded)| !is_loaded);
        self.locks.forget(lost.map(|(entry, _)| *entry).filter(|entry| now.boot < entry.until));
        self.pass_tokens(now, file);
        self.resume_waits(now.boot, file.waits);
    }

    /// One grant can have several keys. If a write under one of them is lost, it loses all.
    fn find_lost_writes(&self, judge: &Judge<'_>) -> BTreeSet<(Token, u64)> {
        let lost = self.locks.all_holds().filter_map(|(db, key, hold)| {
            let key = HashedKey::of(&KeyRef { db, key, lock: None });
            let entry = judge.file.entries[judge.find(key, hold)?];
            (entry.live?.writes != hold.writes).then_some((entry.token, entry.owner))
        });
        lost.collect()
    }

    fn pass_tokens(&mut self, now: Now, file: &LeaseFile) {
        // After a crash of the machine, an entry can have the largest token.
        let of_entries = file.entries.iter().map(|entry| entry.token);
        let tokens = of_entries.chain(Token::new(file.largest_token));
        // The tokens have no CRC, and a damaged one could leave no tokens for later grants.
        let largest = tokens.filter(|token| Tokens::is_restorable(*token, now.wall)).max();
        let Some(largest) = largest else { return };
        self.tokens.pass(largest.get());
        if file.stop == Stop::MachineCrash {
            self.tokens.jump(now.wall, JUMP_AT_START);
        }
    }

    fn resume_waits(&mut self, now: BootTime, waits: Waits) {
        let running = |end: BootTime| Some(end).filter(|end| now < *end);
        self.role.crash_until = running(waits.crash_until);
        if self.settings.has_timed_quarantine() && now < waits.quarantine_until {
            // An operator may have lowered `redislock.max-ttl-ms` to shorten the wait.
            let latest = waits.old_master_until.max(now).after(self.settings.max_ttl);
            let until = waits.quarantine_until.min(latest);
            // A promotion may have begun a longer wait already.
            self.role.timed_quarantine_until = self.role.timed_quarantine_until.max(Some(until));
            self.role.old_master_until =
                self.role.old_master_until.max(running(waits.old_master_until));
        }
    }
}
