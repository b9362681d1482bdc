//! LOCK.RELEASE and LOCK.MRELEASE.

use super::state::Engine;
use crate::event::Release;
use crate::locks::hold::{Hold, Stage};
use crate::locks::table::distinct;
use crate::output::{EndReason, Reply};
use crate::time::Now;

impl Engine {
    /// Ends the owner's holds, and the cooldowns of holds that the owner has lost.
    pub(super) fn release(&mut self, now: Now, request: &Release<'_>) -> Reply {
        let &Release { owner, token, cancel, .. } = request;
        let is_meant = |it: &Hold| *it.owner == *owner && token.is_none_or(|own| own == it.token);
        let (keys, mut released) = (&mut *distinct(request.keys), 0);
        for at in keys.iter_mut() {
            self.settle(now, at);
            while let Some(index) = self.locks.holds(at).iter().position(is_meant) {
                let is_live = self.locks.holds(at)[index].stage() == Stage::Live;
                let reason = if is_live { EndReason::Released } else { EndReason::CooledDown };
                released += usize::from(is_live);
                self.locks.end(at, index, reason, &mut self.out);
            }
            if let Some(time) = cancel {
                self.cancelled.add(now.boot, at, owner, time);
            }
            if let Some(queue) = self.queues.find(at.db, at.key)
                && (token.is_none() || cancel.is_some())
                && let Some(waiter) = self.queues.find_waiter(queue, owner)
            {
                self.dismiss(waiter, &Reply::Nil);
            }
        }
        self.finish(now, keys, None);
        if released == keys.len() { Reply::Yes } else { Reply::No }
    }
}
