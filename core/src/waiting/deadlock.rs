//! Deadlock detection for requests that are about to wait.
//!
//! The search follows the waits-for graph. The search starts with the owners that block the new
//! request, continues with the owners that block those owners, and so on. If the search reaches the
//! owner of the new request, waiting would cause a deadlock.

use crate::certain::Certain;
use crate::containers::bytes::Bytes;
use crate::locks::hold::{Hold, Lock, Mode, admits};
use crate::locks::store::Locks;
use crate::refusal::WaitsFor;
use crate::time::BootTime;
use crate::waiting::queue::{Queue, Queues, Waiter, WaiterId};
use std::collections::BTreeSet;

/// The maximum number of queues, holders and waiters that one search examines. The server serves
/// nobody during a search. A deadlock beyond this limit lasts until a wait or a lease ends.
const MAX_EXAMINED: usize = 2_048;
/// The maximum number of queues that [`Graph::can_deadlock`] examines.
const MAX_QUEUES: usize = 256;

/// A condition that must be met before a request can be granted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    /// An owner must release the lock, and may first have to wait for other locks.
    Finished(Bytes),
    /// An earlier waiter must be granted the lock first. Then both owners can share the lock.
    Granted(WaiterId),
}

struct Step<'a> {
    condition: Condition,
    /// The queue in which the blocked request waits.
    queue: &'a Queue,
    /// The index of the search step that led to this step, or `None` for the first step.
    from: Option<usize>,
}

#[derive(Default)]
struct Search<'a> {
    steps: Vec<Step<'a>>,
    examined: usize,
}

/// Who holds the locks, and who waits for them.
pub(crate) struct Graph<'a> {
    pub locks: &'a Locks,
    pub queues: &'a Queues,
}

impl Graph<'_> {
    /// Returns whether to search for a deadlock before this owner waits. An owner can be part of a
    /// deadlock only if it holds a lock that has waiters, or already waits for another lock.
    pub fn can_deadlock(&self, now: BootTime, owner: &[u8]) -> bool {
        // A deadlock search is expensive only if some waiters request several keys.
        !self.queues.has_waiters_for_several_keys()
            || self.queues.is_waiting(now, owner)
            || self.may_hold_awaited_lock(owner)
    }

    /// Returns true if the owner holds a lock that has waiters, or if there are too many queues to
    /// examine.
    fn may_hold_awaited_lock(&self, owner: &[u8]) -> bool {
        let is_holder = |lock: &Lock| lock.holds.iter().any(|hold| *hold.owner == *owner);
        let mut locks = self.queues.locks().map(|id| self.locks.get(id?));
        locks.by_ref().take(MAX_QUEUES).flatten().any(is_holder) || locks.next().is_some()
    }

    /// Returns the deadlock that a new waiter would complete, or `None` if there is none.
    pub fn find_deadlock(&self, now: BootTime, id: WaiterId) -> Option<Vec<WaitsFor>> {
        let waiter = self.queues.waiter(id)?;
        let owner = &*waiter.owner;
        let mut search = Search::default();
        self.add_conditions(now, owner, waiter, None, &mut search);
        let mut next = 0;
        let mut seen = BTreeSet::new();
        while let Some(step) = search.steps.get(next) {
            let condition = step.condition.clone();
            if matches!(&condition, Condition::Finished(it) if **it == *owner) {
                return Some(self.cycle(&search.steps, next, owner));
            }
            if search.examined < MAX_EXAMINED && seen.insert(condition.clone()) {
                let left = MAX_EXAMINED - search.examined;
                let waiters: Vec<&Waiter> = match &condition {
                    Condition::Finished(other) => {
                        self.queues.of_owner(now, other).take(left).collect()
                    }
                    Condition::Granted(id) => self.queues.waiter(*id).into_iter().collect(),
                };
                for waiter in waiters {
                    self.add_conditions(now, owner, waiter, Some(next), &mut search);
                }
            }
            next += 1;
        }
        None
    }

    /// Adds the conditions that must be met before a waiter can be granted its locks. A holder that
    /// does not wait for a lock cannot be part of a cycle, so this function skips it.
    fn add_conditions<'a>(
        &'a self,
        now: BootTime,
        owner: &[u8],
        waiter: &Waiter,
        from: Option<usize>,
        search: &mut Search<'a>,
    ) {
        for &id in &waiter.queues {
            let Some(queue) = self.queues.queue(id).certain() else { continue };
            search.examined += 1;
            let step = |condition| Step { condition, queue, from };
            let ahead = || {
                let earlier =
                    self.queues.in_order(id).take_while(|(_, it)| it.arrival < waiter.arrival);
                earlier.filter(|(_, other)| !other.is_gone(now))
            };
            let mode = match waiter.spec.options.mode {
                Mode::EXCLUSIVE => Mode::EXCLUSIVE,
                mode => ahead().next().map_or(mode, |(_, first)| first.spec.options.mode.min(mode)),
            };
            let lock = queue.lock.and_then(|id| self.locks.get(id));
            let holds: &[Hold] = lock.map_or(&[], |lock| &lock.holds);
            let live = || holds.iter().filter(|hold| hold.is_live(now));
            // An exclusive request must wait until all holders have released the lock. With LIMIT,
            // a request can succeed while some holders remain. A cycle that includes only one of
            // the holders is therefore not a deadlock.
            if mode == Mode::EXCLUSIVE || live().nth(1).is_none() && !admits(live(), mode) {
                for hold in live().take(MAX_EXAMINED.saturating_sub(search.examined)) {
                    search.examined += 1;
                    if *hold.owner == *owner || self.queues.is_waiting(now, &hold.owner) {
                        search.steps.push(step(Condition::Finished(Bytes::from(&*hold.owner))));
                    }
                }
            }
            // Skip waiters that request only this key. They wait for the same holders as the new
            // request.
            if self.queues.has_waiters_for_several_keys() {
                for (id, other) in ahead().take(MAX_EXAMINED.saturating_sub(search.examined)) {
                    search.examined += 1;
                    if other.queues.len() > 1 {
                        let is_exclusive = other.spec.options.mode.min(waiter.spec.options.mode)
                            == Mode::EXCLUSIVE;
                        search.steps.push(step(if is_exclusive {
                            Condition::Finished(Bytes::from(&*other.owner))
                        } else {
                            Condition::Granted(id)
                        }));
                    }
                }
            }
        }
    }

    fn cycle(&self, steps: &[Step<'_>], end: usize, owner: &[u8]) -> Vec<WaitsFor> {
        let mut cycle = Vec::new();
        let mut next = Some(end);
        while let Some(step) = next.map(|next| &steps[next]) {
            let waits = match step.from.map(|from| &steps[from].condition) {
                None => Some(owner),
                Some(Condition::Finished(owner)) => Some(&**owner),
                Some(Condition::Granted(id)) => self.queues.waiter(*id).map(|it| &*it.owner),
            };
            let owner = waits.unwrap_or_default().into();
            cycle.push(WaitsFor { owner, db: step.queue.db, key: (*step.queue.key).into() });
            next = step.from;
        }
        cycle.reverse();
        cycle
    }
}
