//! The counters of `INFO redislock`.

use crate::server::global::Global;
use crate::state;
use redis_lock_core::{Effect, EndReason, Histogram, HoldChange, Output, Refusal, Reply};
use std::sync::LazyLock;

/// The counters since the server started.
#[derive(Clone, Default)]
pub struct Counters {
    pub grants_at_once: u64,
    pub failed_tries: u64,
    pub wait_timeouts: u64,
    pub refused_waits: u64,
    pub releases: u64,
    pub extends: u64,
    pub mode_changes: u64,
    pub expired_leases: u64,
    pub session_ends: u64,
    pub forced_breaks: u64,
    pub undelivered_grants: u64,
    pub stale_guards: u64,
    /// The waits that have ended with a grant.
    pub waits: Histogram,
}

static COUNTERS: LazyLock<Global<Counters>> = LazyLock::new(|| Global::new(Counters::default()));

pub fn read() -> Counters {
    COUNTERS.with(|counters| counters.clone())
}

/// Counts grants, releases and expired leases. A replica does not count the holds that it copies
/// from its master.
pub fn count(output: &Output) {
    if state::is_master() {
        COUNTERS.with(|counters| output.effects.iter().for_each(|effect| counters.count(effect)));
    }
}

/// Counts an acquire request that returns nil or the error QUEUEFULL.
pub fn count_request(reply: &Reply) {
    match reply {
        Reply::Nil => COUNTERS.with(|counters| counters.failed_tries += 1),
        Reply::Refused(Refusal::QueueFull) => COUNTERS.with(|counters| counters.refused_waits += 1),
        _ => {}
    }
}

/// Counts a call of LOCK.GUARD or LOCK.COMMIT that failed because its token was not live.
pub fn count_stale_guard() {
    COUNTERS.with(|counters| counters.stale_guards += 1);
}

impl Counters {
    fn count(&mut self, effect: &Effect) {
        match *effect {
            Effect::Hold { change, .. } => self.count_change(change),
            Effect::Ended { reason, .. } => self.count_end(reason),
            Effect::Reply {
                reply: Reply::TimedOut { .. } | Reply::Refused(Refusal::Quarantine(_)),
                ..
            } => self.wait_timeouts += 1,
            _ => {}
        }
    }

    fn count_change(&mut self, change: HoldChange) {
        match change {
            HoldChange::Granted { waited_us: None } => self.grants_at_once += 1,
            HoldChange::Granted { waited_us: Some(us) } => self.waits.add(us),
            HoldChange::Extended { .. } => self.extends += 1,
            HoldChange::NewMode => self.mode_changes += 1,
            HoldChange::Cooling(reason) => self.count_end(reason),
            HoldChange::Merged => {}
        }
    }

    fn count_end(&mut self, reason: EndReason) {
        match reason {
            EndReason::Released | EndReason::Elapsed => self.releases += 1,
            EndReason::Expired => self.expired_leases += 1,
            EndReason::SessionClosed => self.session_ends += 1,
            EndReason::Broken | EndReason::Doubtful => self.forced_breaks += 1,
            EndReason::Undelivered => self.undelivered_grants += 1,
            EndReason::Replaced | EndReason::Outdated | EndReason::CooledDown => {}
        }
    }
}
