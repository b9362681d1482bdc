//! Compares the data that the server has loaded with the lease file, which can be newer.
//!
//! | a hold from the RDB file or the AOF | clean exit | process crash | machine crash, failed file |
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

/// Decides whether each loaded hold is kept, forgotten or ended.
struct Judge {
    now: BootTime,
    stop: Stop,
    /// Whether the data has a token that the file lacks. Another server or another release has
    /// then written the data.
    is_data_newer: bool,
    /// The token and the owner's hash of each grant whose writes the data lacks.
    lost_writes: BTreeSet<(Token, u64)>,
}

impl Judge {
    /// Returns what a loaded hold must become.
    fn correct(&self, at: &KeyRef<'_>, hold: &Hold, entry: Option<&Entry>) -> Hold {
        let is_exact = self.stop.is_exact();
        let in_file = entry.map_or(BootTime::ZERO, |entry| entry.until);
        // A lease does not run down in the data. But only after a crash is the data surely our own.
        let is_own_data = self.stop == Stop::Crash && !self.is_data_newer;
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
            _ => corrected = Entry { until, ..Entry::of(HashedKey::of(at), hold) }.cooldown(),
        }
        corrected
    }
}

impl Engine {
    /// Applies the lease file. `has_aof` says whether the data comes from an AOF.
    pub(super) fn apply_lease_file(&mut self, now: Now, file: &LeaseFile, has_aof: bool) {
        let (of_holds, without_hold) = self.match_entries(&file.entries);
        let judge = Judge {
            now: now.boot,
            stop: file.stop,
            is_data_newer: self.tokens.stored().largest > file.largest_token,
            // An AOF has the writes that follow a hold's last record, but does not count them.
            lost_writes: if has_aof { BTreeSet::new() } else { self.find_lost_writes(&of_holds) },
        };
        let mut of_holds = of_holds.into_iter();
        for id in self.find_locks(|_| true) {
            let Some(lock) = self.locks.get(id).cloned() else { continue };
            let Some(db) = self.locks.db_of(&lock) else { continue };
            let at = KeyRef { db, key: &lock.key, lock: Some(id) };
            for (index, hold) in lock.holds.iter().enumerate() {
                let corrected = judge.correct(&at, hold, of_holds.next().flatten());
                self.locks.replace(&at, index, corrected, &mut self.out);
            }
        }
        self.locks.forget(without_hold.into_iter().copied().filter(|entry| now.boot < entry.until));
        self.pass_tokens(now, file);
        self.resume_waits(now.boot, file.waits);
    }

    /// Returns the entry of each hold, in the order of the lock table, and the other entries. With
    /// a million holds, sorting them is much faster than a search for each.
    fn match_entries<'a>(&self, entries: &'a [Entry]) -> (Vec<Option<&'a Entry>>, Vec<&'a Entry>) {
        let name = |(db, key, hold): (u32, &[u8], &Hold)| {
            (HashedKey::of(&KeyRef { db, key, lock: None }), hold.token)
        };
        let mut holds = Vec::from_iter(self.locks.all_holds().map(name).zip(0..));
        holds.sort_unstable();
        let mut of_holds = vec![None; holds.len()];
        let mut without_hold = Vec::new();
        let mut entries = entries.iter().peekable();
        for (name, number) in holds {
            without_hold.extend(std::iter::from_fn(|| entries.next_if(|it| it.name() < name)));
            of_holds[number] = entries.next_if(|it| it.name() == name);
        }
        without_hold.extend(entries);
        (of_holds, without_hold)
    }

    /// One grant can have several keys. If a write under one of them is lost, it loses all.
    fn find_lost_writes(&self, of_holds: &[Option<&Entry>]) -> BTreeSet<(Token, u64)> {
        let lost = self.locks.all_holds().zip(of_holds).filter_map(|((_, _, hold), entry)| {
            let &Entry { token, owner, live, .. } = (*entry)?;
            (live?.writes != hold.writes).then_some((token, owner))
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
        self.role.crash_until = self.role.crash_until.max(Some(waits.crash_until));
        if self.settings.has_pause() {
            self.role.succession.pause.resume(now, waits, &self.settings);
        }
    }
}
