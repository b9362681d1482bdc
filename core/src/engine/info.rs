//! Reads that change nothing, such as LOCK.INFO, LOCK.LIST and LOCK.FENCE.

use super::state::Engine;
use crate::containers::bytes::Bytes;
use crate::formats::lease_file::{Entry, HashedKey};
use crate::locks::hold::{Hold, Lock, Mode};
use crate::locks::table::{KeyRef, LockId};
use crate::locks::token::{Token, Tokens};
use crate::output::{Effect, HoldChange};
use crate::settings::Settings;
use crate::time::{BootTime, Millis};
use crate::waiting::queue::{QueueId, Waiter};

/// One lock with its holders and waiters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockInfo {
    /// The strictest mode (exclusive, limit or shared) of the current holds, or `None` if nobody
    /// holds the lock.
    pub mode: Option<Mode>,
    /// The number of holds, including expired holds in their cooldown.
    pub holders: usize,
    /// The number of waiting owners.
    pub waiters: usize,
    /// The lowest token of the holds that are not in their cooldown.
    pub lowest_token: Option<Token>,
    /// The first holds. Holds are sorted by token, but those in their cooldown come last.
    pub held_by: Vec<Hold>,
    /// The first waiters, in queue order.
    pub queue: Vec<WaiterInfo>,
}

/// A waiting owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaiterInfo {
    /// The position in the queue. The next waiter to be granted the lock has position 1.
    pub position: usize,
    /// The waiting owner.
    pub owner: Bytes,
    /// How many holders the waiter allows.
    pub mode: Mode,
    /// How long the owner has waited.
    pub waited: Millis,
    /// How much longer the waiter keeps its queue position, or `None` if the position ends when the
    /// connection closes.
    pub keep: Option<Millis>,
}

/// The summary of one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockSummary {
    /// The number of the database.
    pub db: u32,
    /// The name of the key.
    pub key: Bytes,
    /// The strictest mode (exclusive, limit or shared) of the current holds.
    pub mode: Mode,
    /// The number of holds, including expired holds in their cooldown.
    pub holders: usize,
    /// The number of waiting owners.
    pub waiters: usize,
    /// The lowest token of the holds that are not in their cooldown.
    pub lowest_token: Option<Token>,
    /// The oldest hold.
    pub oldest: Hold,
    /// How long the first waiter has waited.
    pub longest_wait: Millis,
}

impl Engine {
    /// Returns the owner and the channel of each waiter with NOTIFY.
    pub fn waiters_with_channel(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let waiters = self.queues.all_waiters();
        waiters.filter_map(|waiter| Some((&*waiter.owner, waiter.extras().notify.as_deref()?)))
    }

    /// Returns information about the lock of a key, with at most `max` holds and `max` waiters. If
    /// `owner` is given, only that owner's holds and position are listed.
    pub fn info(
        &self,
        now: BootTime,
        at: &KeyRef<'_>,
        owner: Option<&[u8]>,
        max: usize,
    ) -> LockInfo {
        let forgotten = self.locks.forgotten.of_key(HashedKey::of(at)).map(Entry::cooldown);
        let holds = self.holds_under(at).iter().cloned().chain(forgotten);
        let mut held_by: Vec<Hold> = holds.filter(|it| now < it.locked_until()).collect();
        held_by.sort_by_key(|hold| (!hold.is_live(now), hold.token));
        let queue = self.queues.find(at.db, at.key);
        let mode = held_by.iter().map(|hold| hold.mode()).min();
        let holders = held_by.len();
        held_by.retain(|hold| owner.is_none_or(|owner| hold.is_of(owner, None)));
        held_by.truncate(max);
        LockInfo {
            mode,
            holders,
            waiters: queue.and_then(|id| self.queues.queue(id)).map_or(0, |queue| queue.len),
            lowest_token: self.lowest_token(now, at),
            queue: queue.map(|queue| self.waiters_in(now, queue, owner, max)).unwrap_or_default(),
            held_by,
        }
    }

    fn waiters_in(
        &self,
        now: BootTime,
        queue: QueueId,
        owner: Option<&[u8]>,
        max: usize,
    ) -> Vec<WaiterInfo> {
        let waiters = self.queues.in_order(queue).map(|(_, waiter)| waiter).enumerate();
        let wanted =
            waiters.filter(|(_, waiter)| owner.is_none_or(|owner| *owner == *waiter.owner));
        let info = |(index, waiter): (usize, &Waiter)| WaiterInfo {
            position: index + 1,
            owner: Bytes::from(&*waiter.owner),
            mode: waiter.spec.options.mode,
            waited: waiter.arrived_at().until(now),
            keep: waiter.keep_left(now),
        };
        wanted.take(max).map(info).collect()
    }

    /// Returns the next cursor, and the locks in up to `max` table slots, beginning with slot
    /// `cursor`. The next cursor is zero when the iteration is complete. A lock that exists during
    /// the whole iteration is returned exactly once.
    pub fn list(&self, now: BootTime, cursor: u32, max: u32) -> (u32, Vec<LockSummary>) {
        let table = self.locks.table();
        let end = table.slots().min(cursor.saturating_add(max));
        let locks = (cursor..end).filter_map(|slot| table.at(slot));
        let list = locks.filter_map(|(_, lock)| self.summary(now, lock)).collect();
        (if end < table.slots() { end } else { 0 }, list)
    }

    /// Returns the locks whose keys match the closure `is_wanted`. Examines all locks.
    pub fn find_locks(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<LockId> {
        self.locks.table().iter().filter(|it| is_wanted(&it.1.key)).map(|it| it.0).collect()
    }

    fn summary(&self, now: BootTime, lock: &Lock) -> Option<LockSummary> {
        let db = self.locks.db_of(lock)?;
        let holds = || lock.holds.iter().filter(|hold| now < hold.locked_until());
        let oldest = holds().min_by_key(|hold| hold.token)?;
        let queue = self.queues.find(db, &lock.key);
        let first = queue.and_then(|queue| self.queues.in_order(queue).next());
        Some(LockSummary {
            db,
            key: Bytes::from(&*lock.key),
            mode: holds().map(|hold| hold.mode()).min()?,
            holders: holds().count(),
            waiters: queue.and_then(|id| self.queues.queue(id)).map_or(0, |queue| queue.len),
            lowest_token: holds().filter(|it| it.is_live(now)).map(|hold| hold.token).min(),
            oldest: oldest.clone(),
            longest_wait: first.map_or(Millis::ZERO, |(_, it)| it.arrived_at().until(now)),
        })
    }

    fn holds_under(&self, at: &KeyRef<'_>) -> &[Hold] {
        self.locks.under(at).map_or(&[], |lock| &lock.holds)
    }

    /// Returns the lowest token among the live holds of a key.
    pub fn lowest_token(&self, now: BootTime, at: &KeyRef<'_>) -> Option<Token> {
        self.holds_under(at).iter().filter(|hold| hold.is_live(now)).map(|hold| hold.token).min()
    }

    /// Returns whether a key has a live hold with this token.
    pub fn is_live(&self, now: BootTime, at: &KeyRef<'_>, token: Token) -> bool {
        self.holds_under(at).iter().any(|hold| hold.token == token && hold.is_live(now))
    }

    /// Returns whether the owner has a live hold on the key. A waiter has none.
    pub fn is_held_by(&self, now: BootTime, at: &KeyRef<'_>, owner: &[u8]) -> bool {
        self.holds_under(at).iter().any(|hold| hold.is_of(owner, None) && hold.is_live(now))
    }

    /// Returns the lock with this handle, or `None` if the lock no longer exists.
    pub fn lock(&self, id: LockId) -> Option<&Lock> {
        self.locks.get(id)
    }

    /// Returns whether a lock exists and has not been flushed.
    pub fn has_lock(&self, id: LockId) -> bool {
        self.locks.has(id)
    }

    /// Returns the hold with this token.
    pub fn hold(&self, id: LockId, token: Token) -> Option<&Hold> {
        self.lock(id)?.holds.iter().rfind(|hold| hold.token == token)
    }

    /// Returns the exclusive hold that was granted after another hold on the same key ended, or
    /// `None` if there is none. All `effects` must concern the same key.
    ///
    /// When a replica receives an exclusive hold, it ends the holds of all other owners. The master
    /// therefore does not propagate the end of the previous owner's hold.
    pub fn successor(&self, effects: &[Effect]) -> Option<&Hold> {
        let [Effect::Ended { .. }, later @ ..] = effects else { return None };
        let granted = later.iter().rev().find_map(|effect| match effect {
            Effect::Hold { lock, token, change: HoldChange::Granted { .. } } => {
                Some((*lock, *token))
            }
            _ => None,
        });
        let (lock, token) = granted?;
        self.hold(lock, token).filter(|hold| hold.mode() == Mode::EXCLUSIVE)
    }

    /// Returns whether the server is a master.
    pub fn is_master(&self) -> bool {
        self.role.is_master
    }

    /// Returns the source of tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Returns the settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the number of locks.
    pub fn locks(&self) -> usize {
        self.locks.table().len()
    }

    /// Returns whether anybody waits for a lock.
    pub fn has_any_waiter(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Returns the number of connections that wait for a lock.
    pub fn waiting_connections(&self) -> usize {
        self.connections.waiting()
    }

    /// Returns the number of waiters that keep their queue position without a connection.
    pub fn kept_positions(&self) -> usize {
        self.queues.kept()
    }

    /// Returns the length of the longest wait queue. Examines all queues.
    pub fn longest_queue(&self) -> usize {
        self.queues.longest()
    }

    /// Returns the memory that a lock uses, in bytes.
    pub fn memory(&self, id: LockId) -> usize {
        let size = |lock: &Lock| size_of::<Lock>() + lock.key.heap_size() + lock.holds.heap_size();
        self.lock(id).map_or(0, size)
    }

    /// Returns the wait queue records for an RDB or AOF file, in order of arrival. See
    /// [`Effect::Queue`].
    pub fn queue_records(&self) -> impl ExactSizeIterator<Item = Bytes> {
        self.queues.records()
    }
}
