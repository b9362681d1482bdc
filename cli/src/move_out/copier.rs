//! Copies keys with DUMP and RESTORE, and reads each copy back. Leaves out the keys of locks:
//! a lock can come and go during the copy, and RENAME leaves such a key without a hold.

use super::changes::Changes;
use super::compare::differing;
use super::refusals::used_dbs;
use super::side::Side;
use super::steps::{self, Key, LOCK, STEP_KEYS};
use crate::failure::{FAILED, Failure, Result};
use crate::locks::Fields;
use indicatif::ProgressBar;
use redis_lock_client::redis::{Pipeline, cmd, pipe};
use std::collections::{BTreeSet, HashSet};

const MAX_CLOCK_DIFFERENCE_MS: i64 = 500;
/// The server reports each change to these types. It does not report changes to the consumer groups
/// of a stream.
const REPORTED: [&str; 7] = ["string", "list", "hash", "set", "zset", "none", LOCK];

/// The time at which a key expires, and its DUMP. A lock counts as no key.
type Snapshot = Option<(i64, Vec<u8>)>;

pub struct Copier<'a> {
    pub old: Side<'a>,
    pub new: Side<'a>,
    changes: Changes,
    progress: ProgressBar,
    copies: usize,
    /// The databases that have had keys since the start.
    dbs: BTreeSet<i64>,
    unreported: HashSet<Vec<u8>>,
    own_writes: u64,
    new_replicas: usize,
    /// Whether the old servers refuse writes. A difference then cannot come from a client's write.
    is_fenced: bool,
}

impl<'a> Copier<'a> {
    pub fn new(
        old: Side<'a>,
        mut new: Side<'a>,
        changes: Changes,
        progress: ProgressBar,
    ) -> Result<Self> {
        let mut copier = Self {
            changes,
            new_replicas: new.server.replicas()?.len(),
            old,
            new,
            progress,
            copies: 0,
            dbs: BTreeSet::new(),
            unreported: HashSet::new(),
            own_writes: 0,
            is_fenced: false,
        };
        copier.check_clocks()?;
        Ok(copier)
    }

    pub fn copy_all(&mut self) -> Result {
        self.in_each_db(|copier| copier.scan(|it| &mut it.old, Self::copy))
    }

    /// Returns the number of keys.
    pub fn copy_changed(&mut self) -> Result<usize> {
        let names = self.changes.take()?;
        self.in_each_db(|copier| copier.copy(&names))?;
        Ok(names.len())
    }

    /// Copies the rest, and succeeds only if both servers have the same data.
    pub fn finish(&mut self) -> Result {
        self.is_fenced = true;
        self.changes.add(self.unreported.drain());
        self.copy_changed()?;
        self.copy_functions()?;
        if lasting_keys(&mut self.old)? != lasting_keys(&mut self.new)? {
            // The counts can differ harmlessly, for example if the last field of a hash just expired.
            self.in_each_db(|copier| {
                copier.scan(|it| &mut it.old, Self::compare_missing)?;
                copier.scan(|it| &mut it.new, Self::compare_missing)
            })?;
        }
        let replicas = self.new_replicas.max(self.new.server.replicas()?.len());
        if self.new.server.call::<usize>(cmd("WAIT").arg(replicas).arg(8_000))? < replicas {
            return Err(self.new.failure(FAILED, "has a replica that is behind or gone"));
        }
        self.check_clocks()?;
        self.check()?;
        self.old.check_is_master()?;
        self.new.check_is_master()
    }

    fn in_each_db(&mut self, mut work: impl FnMut(&mut Self) -> Result) -> Result {
        self.dbs.extend(used_dbs(&mut self.old.server)?);
        self.dbs.extend(used_dbs(&mut self.new.server)?);
        for db in self.dbs.clone() {
            self.old.server.select(db)?;
            self.new.server.select(db)?;
            work(self)?;
        }
        Ok(())
    }

    fn scan(
        &mut self,
        side: fn(&mut Self) -> &mut Side<'a>,
        work: fn(&mut Self, &[Vec<u8>]) -> Result,
    ) -> Result {
        let mut cursor = 0;
        loop {
            let (next, names): (u64, Vec<Vec<u8>>) =
                side(self).server.call(cmd("SCAN").arg((cursor, "COUNT", STEP_KEYS)))?;
            work(self, &names)?;
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    fn copy(&mut self, names: &[Vec<u8>]) -> Result {
        for names in names.chunks(STEP_KEYS) {
            let keys = steps::find(&mut self.old, names)?;
            for step in steps::measure(&mut self.old, keys)? {
                self.copy_step(step)?;
            }
            self.copies += names.len();
            self.progress.set_message(format!("copied and compared {} keys", self.copies));
        }
        Ok(())
    }

    fn copy_step(&mut self, mut keys: Vec<Key>) -> Result {
        if let Some(largest) = keys.iter().max_by_key(|key| key.bytes) {
            let label = largest.label(self.old.server.db());
            self.old.check_key(&label, largest.bytes)?;
            self.new.check_key(&label, largest.bytes)?;
        }
        self.check()?;
        let (kinds, originals) = snapshots(&mut self.old, &keys)?;
        let mut writes = pipe();
        for ((key, kind), original) in keys.iter_mut().zip(kinds).zip(&originals) {
            match original {
                // For RESTORE, 0 means that the key does not expire.
                Some((expires, dump)) => writes.cmd("RESTORE").arg((
                    &key.name,
                    expires.max(&0),
                    dump,
                    "REPLACE",
                    "ABSTTL",
                )),
                None => writes.unlink(&key.name),
            };
            if !REPORTED.contains(&kind.as_str()) {
                self.unreported.insert(key.name.clone());
            }
            key.kind = kind;
        }
        self.write(&writes)?;
        let (_, copies) = snapshots(&mut self.new, &keys)?;
        let pairs = keys.iter().zip(originals.into_iter().zip(copies));
        let unequal: Vec<_> =
            pairs.filter(|(_, (original, copy))| original != copy).map(|(key, _)| key).collect();
        self.compare(&unequal)
    }

    fn compare(&mut self, keys: &[&Key]) -> Result {
        for key in differing(&mut self.old, &mut self.new, keys)? {
            if self.is_fenced {
                let label = key.label(self.old.server.db());
                return Err(Failure::new(FAILED, format!("the servers differ in {label}")));
            }
            self.changes.add([key.name.clone()]);
        }
        Ok(())
    }

    /// Compares the keys that only one server has.
    fn compare_missing(&mut self, names: &[Vec<u8>]) -> Result {
        self.check()?;
        let pairs = steps::find(&mut self.old, names)?.into_iter();
        let pairs = pairs.zip(steps::find(&mut self.new, names)?);
        let pairs = pairs.filter(|(old, new)| old.kind != new.kind);
        let keys = pairs.map(|(old, new)| if old.kind == "none" { new } else { old });
        let keys: Vec<_> = keys.filter(|key| key.kind != LOCK).collect();
        for key in &keys {
            self.compare(&[key])?;
        }
        Ok(())
    }

    fn copy_functions(&mut self) -> Result {
        let libraries = |side: &mut Side| -> Result<HashSet<_>> {
            let all: Vec<Fields> = side.server.call(cmd("FUNCTION").arg("LIST").arg("WITHCODE"))?;
            Ok(all.iter().map(|library| library.bytes("library_code")).collect())
        };
        let wanted = libraries(&mut self.old)?;
        if !wanted.is_empty() {
            let dump: Vec<u8> = self.old.server.call(cmd("FUNCTION").arg("DUMP"))?;
            self.write(pipe().cmd("FUNCTION").arg(("RESTORE", dump, "REPLACE")))?;
        }
        match wanted.is_subset(&libraries(&mut self.new)?) {
            true => Ok(()),
            false => Err(self.new.failure(FAILED, "lacks a function of the old one")),
        }
    }

    fn write(&mut self, commands: &Pipeline) -> Result {
        self.own_writes += commands.len() as u64;
        self.new.query::<()>(commands).map(drop)
    }

    /// Fails after an event that spoils the copy.
    pub fn check(&mut self) -> Result {
        self.changes.receive()?;
        self.old.check()?;
        match self.new.check()? == self.own_writes {
            true => Ok(()),
            false => Err(self.new.failure(FAILED, "has got writes from another client")),
        }
    }

    /// Keys and fields keep their absolute times, which each server reads on its own clock.
    fn check_clocks(&mut self) -> Result {
        let before = self.old.now_ms()?;
        let new = self.new.now_ms()?;
        let after = self.old.now_ms()?;
        let difference = (before - new).max(new - after);
        if difference <= MAX_CLOCK_DIFFERENCE_MS {
            return Ok(());
        }
        let text = format!(
            "has a clock that differs from the old one by {difference} ms, so keys would expire at \
             another time: synchronize the clocks"
        );
        Err(self.new.failure(FAILED, &text))
    }
}

/// Also returns the type that each key had at the time of its snapshot.
fn snapshots(side: &mut Side, keys: &[Key]) -> Result<(Vec<String>, Vec<Snapshot>)> {
    let mut read = pipe();
    for key in keys {
        read.cmd("TYPE").arg(&key.name).pexpire_time(&key.name).cmd("DUMP").arg(&key.name);
    }
    let replies: Vec<(String, i64, Option<Vec<u8>>)> = side.query(read.atomic())?;
    let snapshot = |(kind, expires, dump): (String, _, Option<_>)| {
        let dump = dump.filter(|_| kind != LOCK);
        (kind, dump.map(|dump| (expires, dump)))
    };
    Ok(replies.into_iter().map(snapshot).unzip())
}

/// Counts the keys without a TTL. Each server deletes expired keys at its own pace.
fn lasting_keys(side: &mut Side) -> Result<i64> {
    let info = side.server.info("keyspace")?;
    let count = |db: &String| {
        let line: String = info.get(db)?;
        let field =
            |name| line.split(',').find_map(|it| it.strip_prefix(name)?.parse::<i64>().ok());
        Some(field("keys=")? - field("expires=")?)
    };
    Ok(info.keys().filter_map(count).sum())
}
