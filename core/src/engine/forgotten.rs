//! Requests and settings that concern forgotten holds.

use super::acquire::Acquire;
use super::state::Engine;
use crate::failover::quarantine::Act;
use crate::locks::hold::{EndReason, Hold, admits};
use crate::locks::table::KeyRef;
use crate::refusal::Refusal;
use crate::succession::watch::Watch;
use crate::time::{BootTime, Now};

impl Engine {
    /// Ends the owner's forgotten holds if it has one on each key, and returns the time at which the
    /// last one would have ended. An owner whose reply was lost in a crash must not wait for itself.
    #[cold]
    pub(super) fn resume(
        &mut self,
        now: Now,
        keys: &[KeyRef],
        it: &Acquire,
    ) -> Result<Option<BootTime>, Refusal> {
        let mode = it.spec.options.mode;
        let find_own = |at| {
            let holds = self.locks.holds(at);
            let own = holds.iter().position(|hold| hold.was_of(it.owner) && hold.mode() == mode)?;
            let is_other = |hold: &&Hold| hold.token != holds[own].token;
            admits(holds.iter().filter(is_other), mode).then_some(own)
        };
        let own: Option<Vec<usize>> = keys.iter().map(find_own).collect();
        // The notes of other servers may still have the hold under its old token.
        let Some(own) = own.filter(|_| !self.settings.confirm_grants) else { return Ok(None) };
        // In a queue, the owner would wait for its own hold even after the quarantine.
        self.may(now, Act::Grant)?;
        self.check_replicas(it.client)?;
        let mut until = now.boot;
        for (at, index) in keys.iter().zip(own) {
            until = until.max(self.locks.holds(at)[index].until);
            self.locks.end(at, index, EndReason::CooledDown, &mut self.out);
        }
        Ok(Some(until))
    }

    pub(super) fn on_eviction(&mut self, at: &KeyRef<'_>) {
        if !self.settings.allow_second_holder {
            self.locks.on_eviction(at);
        }
    }

    /// Ends all that `redislock.allow-second-holder` governs.
    pub(super) fn allow_second_holder(&mut self, now: Now) {
        self.role.crash_until = None;
        self.set_timed_quarantine(None);
        self.locks.free_forgotten(now.boot);
        let succession = &mut self.role.succession;
        succession.watch = Watch::anew();
        succession.counted.forget(|_| true);
        succession.has_left = false;
        succession.master_crash_until = None;
        succession.sent.repeat_greeting();
    }

    /// Returns the number of holds that a restart or an eviction has taken, and whose keys are
    /// still closed.
    pub fn forgotten(&self) -> usize {
        self.locks.forgotten.len()
    }

    /// Returns whether [`crate::Event::Evicted`] could concern a lock.
    pub fn awaits_eviction(&self) -> bool {
        self.locks.forgotten.has_removed()
    }
}
