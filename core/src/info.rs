//! The data for LOCK.INFO and LOCK.LIST.

use crate::bytes::Bytes;
use crate::engine::Engine;
use crate::event::KeyRef;
use crate::hold::{Hold, Lock, Mode};
use crate::table::LockId;
use crate::time::{BootTime, Millis, WallTime};
use crate::token::Token;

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
    /// The owner of the oldest hold.
    pub oldest_owner: Bytes,
    /// When the oldest hold began.
    pub held_since: WallTime,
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
        let holds = self.lock_under(at).map(|lock| lock.holds.iter()).into_iter().flatten();
        let mut held_by: Vec<Hold> = holds.filter(|it| now < it.locked_until()).cloned().collect();
        held_by.sort_by_key(|hold| (!hold.is_live(now), hold.token));
        let queue = self.queues.find(at.db, at.key);
        let waiters = queue.into_iter().flat_map(|queue| self.queues.in_order(queue));
        let is_wanted = |it: &[u8]| owner.is_none_or(|owner| owner == it);
        let waiters = waiters.enumerate().filter(|(_, (_, waiter))| is_wanted(&waiter.owner));
        let waiters = waiters.take(max).map(|(index, (_, waiter))| WaiterInfo {
            position: index + 1,
            owner: Bytes::from(&*waiter.owner),
            mode: waiter.spec.terms.mode,
            waited: waiter.arrived_at().until(now),
            keep: waiter.keep_left(now),
        });
        let (mode, holders) = (held_by.iter().map(|hold| hold.mode()).min(), held_by.len());
        held_by.retain(|hold| is_wanted(&hold.owner));
        held_by.truncate(max);
        LockInfo {
            mode,
            holders,
            waiters: queue.and_then(|id| self.queues.queue(id)).map_or(0, |queue| queue.len),
            lowest_token: self.lowest_token(now, at),
            queue: waiters.collect(),
            held_by,
        }
    }

    /// Returns the next cursor, and the locks in up to `max` table slots, beginning with slot
    /// `cursor`. The next cursor is zero when the iteration is complete. A lock that exists during
    /// the whole iteration is returned exactly once.
    pub fn list(&self, now: BootTime, cursor: u32, max: u32) -> (u32, Vec<LockSummary>) {
        let end = self.table.slots().min(cursor.saturating_add(max));
        let locks = (cursor..end).filter_map(|slot| self.table.at(slot));
        let list = locks.filter_map(|(_, lock)| self.summary(now, lock)).collect();
        (if end < self.table.slots() { end } else { 0 }, list)
    }

    /// Returns the locks whose keys match the closure `is_wanted`. Examines all locks.
    pub fn find_locks(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<LockId> {
        let locks = (0..self.table.slots()).filter_map(|slot| self.table.at(slot));
        locks.filter(|(_, lock)| is_wanted(&lock.key)).map(|(id, _)| id).collect()
    }

    fn summary(&self, now: BootTime, lock: &Lock) -> Option<LockSummary> {
        let db = self.spaces.db_of(lock.space)?;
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
            oldest_owner: Bytes::from(&*oldest.owner),
            held_since: oldest.token.issued_at(),
            longest_wait: first.map_or(Millis::ZERO, |(_, it)| it.arrived_at().until(now)),
        })
    }
}
