//! The message that tells a waiter that it has become first.

use crate::support::naive::Waiter;
use crate::support::request::{Name, Request};
use crate::support::server::{Key, Seen};
use redis_lock_core::{Effect, Reply, Wait};
use std::collections::BTreeSet;

/// Returns a channel that names one waiter. The owners whose names sort first do not ask.
pub fn channel(keys: &[Key], owner: &[u8]) -> Name {
    let ending = if owner < &b"c"[..] { "" } else { "+next" };
    format!("{:?} {owner:?}{ending}", BTreeSet::from_iter(keys)).as_bytes().into()
}

/// The IDs of the waiters that have asked the present master for the message, and that have had it.
#[derive(Default)]
pub struct Messages {
    asked: BTreeSet<u64>,
    told: BTreeSet<u64>,
}

fn find<'a>(waiters: &'a [Waiter], name: &[u8]) -> Option<&'a Waiter> {
    waiters.iter().find(|it| *channel(&it.keys, &it.owner) == *name)
}

fn is_first(waiters: &[Waiter], waiter: &Waiter) -> bool {
    let mut earlier = waiters.iter().take_while(|it| it.id != waiter.id);
    !earlier.any(|it| it.keys.iter().any(|key| waiter.keys.contains(key)))
}

impl Messages {
    pub fn on_request(&mut self, waiters: &[Waiter], request: &Request, reply: &Reply) {
        if !matches!(request.wait(), Wait::Queue { .. }) || *reply != Reply::Nil {
            return;
        }
        let name = channel(&request.full_keys(), &request.owner);
        let Some(waiter) = find(waiters, &name).filter(|it| it.has_queued) else { return };
        if request.notify.as_ref().is_some_and(|it| it.ends_with(b"+next")) {
            self.asked.insert(waiter.id);
        } else {
            self.asked.remove(&waiter.id);
            self.told.remove(&waiter.id);
        }
    }

    /// Only a first waiter that has asked gets the message, and only once until it stops asking.
    pub fn check_effects(&mut self, waiters: &[Waiter], effects: &[Seen]) {
        for (_, effect) in effects {
            let Effect::Publish { channel, message } = effect else { continue };
            let Some(owner) = message.strip_suffix(b"+next") else { continue };
            assert!(channel.ends_with(b"+next"), "{owner:?} has not asked");
            // The same background work may already have granted the lock.
            let Some(waiter) = find(waiters, channel) else { continue };
            assert_eq!(*waiter.owner, *owner);
            assert!(is_first(waiters, waiter), "{owner:?} is not first");
            assert!(self.told.insert(waiter.id), "{owner:?} is told twice");
        }
    }

    /// After the background work, each first waiter that has asked has had the message.
    pub fn check_all_told(&self, waiters: &[Waiter]) {
        for waiter in waiters.iter().filter(|it| self.asked.contains(&it.id)) {
            let is_told = self.told.contains(&waiter.id);
            assert!(is_told || !is_first(waiters, waiter), "{:?} is not told", waiter.owner);
        }
    }
}
