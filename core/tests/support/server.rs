//! A simulated server without Redis: the engine, a keyspace, and a list of commands for the
//! replicas.

use super::disk::Disk;
use super::request::Request;
use redis_lock_core::{
    Address, BootTime, Bytes, Effect, EndReason, Engine, Event, FileEvent, Hold, KeyRef, LeaseFile,
    LockId, Memory, Millis, Now, Output, Progress, Record, RecordBuffer, Reply, Token,
};
use std::collections::BTreeMap;

/// A database number and a key name.
pub type Key = (u32, Bytes);

/// A command that a master sends to its replicas.
#[derive(Clone, Debug)]
pub enum Command {
    /// `LOCK._GRANT key record`
    Grant(Key, Vec<u8>),
    /// `LOCK._END key token`, or `LOCK._END key *` if all holds have ended.
    End(Key, Option<Token>),
    /// `LOCK._QUEUE key record`
    Queue(Bytes),
    /// A key whose lock ended when RENAME moved the key. Only a full synchronization sends lock
    /// keys that have no holder.
    Empty(Key),
    /// `DEL key`
    Del(Key),
    /// `RENAME key key`
    Rename(Key, Key),
    /// `FLUSHDB` or `FLUSHALL`
    Flush(Option<u32>),
    /// `SWAPDB db db`
    Swap(u32, u32),
}

/// An effect that the engine returned, such as a grant, and the affected key.
pub type Seen = (Option<Key>, Effect);

#[derive(Default)]
pub struct Server {
    pub engine: Engine,
    /// The keyspace, which contains the ID of the lock for each key.
    pub keys: BTreeMap<Key, LockId>,
    /// The commands that have not been delivered to the replicas yet.
    pub sent: Vec<Command>,
    /// Whether writes are paused.
    pub is_paused: bool,
    /// What the server has written to `redislock.complete` while it ran, and how often.
    pub file: Option<Memory>,
    pub file_writes: u64,
    /// The lease file.
    pub disk: Disk,
    last_turn: Option<BootTime>,
    /// The time at which the server last recovered from a stall of more than two seconds.
    stall_end: Option<BootTime>,
}

impl Server {
    /// Returns a key with its value.
    pub fn at<'a>(&self, db: u32, key: &'a [u8]) -> KeyRef<'a> {
        KeyRef { db, key, lock: self.keys.get(&(db, key.into())).copied() }
    }

    /// Returns the keys of a request with their values.
    pub fn keys_of<'a>(&self, request: &'a Request) -> Vec<KeyRef<'a>> {
        request.keys.iter().map(|key| self.at(request.db, key)).collect()
    }

    /// Runs the request of a client.
    pub fn send(&mut self, now: Now, request: &Request) -> (Reply, Vec<Seen>) {
        self.step(now, request.event(&self.keys_of(request)))
    }

    /// Completes an iteration of the event loop.
    pub fn turn(&mut self, now: Now) {
        let _ = self.step_and_store(now, Event::Turn);
        self.stall_end = self.stall_end(now.boot);
        self.last_turn = Some(now.boot);
    }

    /// Returns the time at which the last stall ended, or the current time if the server is still
    /// stalled.
    pub fn stall_end(&self, now: BootTime) -> Option<BootTime> {
        let is_still = self.last_turn.is_some_and(|turn| turn.until(now) > Millis::new(2_000));
        if is_still { Some(now) } else { self.stall_end }
    }

    /// Completes the start of the server, so that it can issue tokens.
    pub fn start(&mut self, now: Now) {
        let _ = self.engine.step(now, Event::Started);
        self.last_turn = Some(now.boot);
        self.stall_end = None;
    }

    /// Replaces the lease file.
    pub fn create_lease_file(&mut self, now: Now, identity: Option<u64>, is_at_start: bool) {
        self.disk = Disk::default();
        let _ = self.step_and_store(now, Event::File(FileEvent::Created { identity, is_at_start }));
    }

    fn step_and_store(&mut self, now: Now, event: Event<'_>) -> Output {
        let mut output = self.engine.step(now, event);
        if self.engine.has_to_store() && self.engine.store(now.boot, &mut self.disk).is_err() {
            self.engine.refuse_unstored(&event, &mut output);
            self.disk.cached[LeaseFile::FAILURE_BYTE] = 1;
        }
        output
    }

    /// Evicts a key, which replicas and the AOF see as a DEL.
    pub fn evict(&mut self, now: Now, key: &Key) -> Vec<Seen> {
        let effects = self.execute(now, Command::Del(key.clone()));
        self.step(now, Event::Evicted(self.at(key.0, &key.1)));
        effects
    }

    /// Passes an event to the engine, and applies the effects that the engine returns.
    pub fn step(&mut self, now: Now, event: Event<'_>) -> (Reply, Vec<Seen>) {
        let mut key = only_key(&event);
        let is_followed = matches!(
            event,
            Event::Unlinked(_)
                | Event::Reclaim(..)
                | Event::ApplyGrant(..)
                | Event::ApplyEnd(..)
                | Event::ApplyQueue(_)
        );
        let output = self.step_and_store(now, event);
        if output.is_file_due {
            self.file = self.engine.running_file();
            self.file_writes += 1;
        }
        let replaced = self.replaced(&output.effects);
        let mut seen = Vec::new();
        for effect in output.effects {
            if let Effect::Key { db, key: name } = effect {
                key = Some((db, name));
                continue;
            }
            self.carry_out(now, key.as_ref(), &effect);
            if let Effect::Queue(record) = &effect {
                self.sent.push(Command::Queue(record.clone()));
            } else if !is_followed
                && !matches!(&effect, Effect::Ended { token, .. } if replaced.contains(token))
            {
                let command = key.as_ref().and_then(|key| self.command(now, key, &effect));
                self.sent.extend(command);
            }
            seen.push((key.clone(), effect));
        }
        (output.reply, seen)
    }

    /// Returns the tokens of holds that a replica ends when it receives an exclusive hold of
    /// another owner.
    fn replaced(&self, effects: &[Effect]) -> Vec<Token> {
        let of_one_key = effects.chunk_by(|_, next| !matches!(next, Effect::Key { .. }));
        let replaced = of_one_key.flat_map(|effects| {
            let successor = self.engine.successor(effects);
            effects.iter().filter_map(move |effect| match effect {
                Effect::Ended { owner, token, .. } => {
                    successor.filter(|hold| hold.owner != *owner).map(|_| *token)
                }
                _ => None,
            })
        });
        replaced.collect()
    }

    /// Stores the ID of a lock in the simulated keyspace, or deletes the ID.
    fn carry_out(&mut self, now: Now, key: Option<&Key>, effect: &Effect) {
        let (Some(key), Some(id)) = (key, effect.lock()) else { return };
        let before = self.keys.get(key).copied();
        let after =
            if self.engine.lock(id).is_some() { Some(id) } else { before.filter(|&it| it != id) };
        match after {
            Some(id) => self.keys.insert(key.clone(), id),
            None => self.keys.remove(key),
        };
        // A real server notifies the module of every value that is removed from the keyspace, even
        // if the module itself deleted it.
        if let Some(id) = before.filter(|_| before != after) {
            let output = self.engine.step(now, Event::Unlinked(id));
            assert!(output.effects.is_empty(), "a live lock was replaced: {:?}", output.effects);
        }
    }

    fn command(&self, now: Now, key: &Key, effect: &Effect) -> Option<Command> {
        match effect {
            Effect::Hold { lock, token, .. } => {
                // An event can grant or extend a hold, and then end the same hold.
                let hold = self.engine.hold(*lock, *token)?;
                Some(Command::Grant(key.clone(), self.record(now, hold)))
            }
            Effect::Ended { lock, token, reason, .. } if *reason != EndReason::Broken => {
                let is_shared = self.engine.lock(*lock).is_some();
                Some(Command::End(key.clone(), is_shared.then_some(*token)))
            }
            // No hold has this token.
            Effect::Unchanged => Some(Command::End(key.clone(), Token::new(1))),
            _ => None,
        }
    }

    fn record(&self, now: Now, hold: &Hold) -> Vec<u8> {
        let mut buffer = RecordBuffer::default();
        let generation = self.engine.tokens().generation();
        let length = Record::encode(hold, generation, now.boot, &mut buffer);
        buffer[..length].to_vec()
    }

    /// Ends expired leases, cleans up after closed connections, and reports the owners that have
    /// left the wait queues. Returns `None` if there is nothing to do.
    pub fn expire(&mut self, now: Now, max: usize) -> Option<Vec<Seen>> {
        let is_due = self.engine.next_lease_timer().is_some_and(|it| it <= now.boot);
        (is_due || self.engine.has_departures()).then(|| self.step(now, Event::Expire(max)).1)
    }

    /// Grants free locks to the next waiter of one wait queue. Returns `None` if no waiter can be
    /// granted a lock.
    pub fn grant_next(&mut self, now: Now) -> Option<Vec<Seen>> {
        if self.engine.quarantine(now).is_some() {
            return None;
        }
        let queue = self.engine.ready_queues(0).next()?;
        let (db, names) = self.engine.head_keys(queue).expect("a queue has a first waiter");
        let keys: Vec<KeyRef<'_>> = names.iter().map(|key| self.at(db, key)).collect();
        Some(self.step(now, Event::GrantNext(&keys)).1)
    }

    /// Ends waits that have timed out. Returns `None` if no wait has timed out.
    pub fn time_out(&mut self, now: Now, max: usize) -> Option<Vec<Seen>> {
        let is_paused = self.is_paused;
        let is_due = self.engine.next_wait_timer().is_some_and(|it| it <= now.boot);
        is_due.then(|| self.step(now, Event::TimeOut { max, is_paused }).1)
    }

    /// Frees the memory of locks that FLUSHDB or FLUSHALL removed. Returns `None` if there are
    /// none.
    pub fn reclaim(&mut self, now: Now, max: u32) -> Option<Vec<Seen>> {
        self.engine.has_to_reclaim().then(|| self.step(now, Event::Reclaim(max)).1)
    }

    /// Runs a write command from a client or from the master.
    pub fn execute(&mut self, now: Now, command: Command) -> Vec<Seen> {
        let mut unlinked = Vec::new();
        let effects = match &command {
            Command::Grant(key, record) => {
                let record = Record::decode(record, now.boot).expect("the record is valid");
                let at = KeyRef { db: key.0, key: &key.1, lock: self.keys.get(key).copied() };
                self.step(now, Event::ApplyGrant(at, &record)).1
            }
            Command::End(key, token) => {
                let at = KeyRef { db: key.0, key: &key.1, lock: self.keys.get(key).copied() };
                self.step(now, Event::ApplyEnd(at, *token)).1
            }
            Command::Queue(record) => {
                let (reply, effects) = self.step(now, Event::ApplyQueue(record));
                assert_eq!(reply, Reply::Yes, "the record is valid");
                effects
            }
            Command::Empty(key) => {
                self.keys.insert(key.clone(), LockId::DEAD);
                Vec::new()
            }
            Command::Del(key) => {
                unlinked.extend(self.keys.remove(key));
                Vec::new()
            }
            Command::Rename(from, to) => {
                let value = self.keys.remove(from);
                unlinked.extend(value);
                if let Some(id) = value {
                    unlinked.extend(self.keys.insert(to.clone(), id));
                }
                Vec::new()
            }
            Command::Flush(db) => {
                self.keys.retain(|key, _| db.is_some_and(|db| db != key.0));
                self.step(now, Event::Flushed(*db)).1
            }
            Command::Swap(a, b) => {
                let other = |db| {
                    if db == *a {
                        *b
                    } else if db == *b {
                        *a
                    } else {
                        db
                    }
                };
                let keys = std::mem::take(&mut self.keys).into_iter();
                self.keys = keys.map(|((db, key), id)| ((other(db), key), id)).collect();
                self.step(now, Event::Swapped(*a, *b)).1
            }
        };
        self.sent.push(command);
        let broken = unlinked.into_iter().flat_map(|id| self.step(now, Event::Unlinked(id)).1);
        effects.into_iter().chain(broken.collect::<Vec<_>>()).collect()
    }

    /// Returns the content of a simulated RDB file: commands that restore the wait queues and all
    /// keys.
    pub fn dump(&self, now: Now) -> Vec<Command> {
        let mut commands: Vec<Command> = self.engine.queue_records().map(Command::Queue).collect();
        for (key, id) in &self.keys {
            match self.engine.lock(*id) {
                Some(lock) => {
                    let records = lock.holds.iter().map(|hold| self.record(now, hold));
                    commands.extend(records.map(|record| Command::Grant(key.clone(), record)));
                }
                None => commands.push(Command::Empty(key.clone())),
            }
        }
        commands
    }
}

/// Returns the address of the replica with this number.
pub fn address(number: usize) -> Address {
    Address::new(b"10.0.0.1", &number.to_le_bytes())
}

/// Returns the reports of replicas with these offsets, and with different addresses.
pub fn progress(offsets: &[u64]) -> Vec<Progress> {
    let report = |(number, &offset)| Progress { address: address(number), offset };
    offsets.iter().enumerate().map(report).collect()
}

/// Calls the closure `step` until it returns `None`, and returns all effects.
pub fn all_of(mut step: impl FnMut() -> Option<Vec<Seen>>) -> Vec<Seen> {
    let mut all = Vec::new();
    for _ in 0..10_000 {
        let Some(effects) = step() else { return all };
        all.extend(effects);
    }
    panic!("the background work does not end");
}

/// Returns the key of an event that has exactly one key. If an event has only one key, the engine
/// does not name the key in the effects.
fn only_key(event: &Event<'_>) -> Option<Key> {
    let [at] = event.keys()? else { return None };
    Some((at.db, at.key.into()))
}
