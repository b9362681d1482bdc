//! Keeps the master from writing anything, so that the replicas can catch up with it.
//!
//! The pause must be safe without the program, which can be killed or stall at any moment. So it is
//! either too short to alarm the sentinels, or lasts until their [`demotion`] of the old master.

use super::group::Group;
use super::member::{Member, State, replicaof};
use super::sentinel::Report;
use super::sentinels::Sentinels;
use super::{Place, demotion};
use crate::clock::now;
use crate::failure::Result;
use redis_lock_client::redis::{Cmd, cmd, pipe};
use std::time::Duration;

/// The program renews the short pause in each round. That cannot cut a long pause, because a server
/// keeps the later end of the two.
const MAX_SHORT_PAUSE: Duration = Duration::from_secs(5);
/// A try that fails only after this long has met a silent server, and not a dead one.
const MIN_SILENCE: Duration = Duration::from_secs(1);

/// Even a paused master sends pings. They would put the other servers ahead of the new master,
/// and each would need a full synchronization.
const PING_PERIOD: &str = "repl-ping-replica-period";
pub const NO_PINGS_S: u64 = 1_000_000;
const DEFAULT_PERIOD_S: u64 = 10;

pub struct Pause {
    /// The master's own period of pings.
    period_s: u64,
    start: Duration,
    /// The length of the short pause. Each sentinel tolerates a silence of three times that.
    short: Duration,
    /// The length of the pause that ends with the sentinels' demotion.
    long: Duration,
    term: Term,
}

/// When the pause ends if the program does nothing more.
enum Term {
    /// Soon after its latest renewal.
    Short,
    /// At this time, when the sentinels demote the old master.
    Until(Duration),
}

impl Pause {
    /// Changes nothing yet.
    pub fn prepare(group: &mut Group, sentinels: &Sentinels) -> Result<Self> {
        let mut period_s = DEFAULT_PERIOD_S;
        // If a killed run has left its value on the master, a replica knows the usual one.
        for member in group.members() {
            let own_s = member.setting(PING_PERIOD)?;
            if own_s != NO_PINGS_S {
                period_s = own_s;
                break;
            }
        }
        let thirds = sentinels.reports().map(Report::down_after).map(|it| it / 3);
        let short = thirds.fold(MAX_SHORT_PAUSE, Duration::min);
        let long = demotion::pause_length(sentinels);
        Ok(Self { period_s, start: now(), short, long, term: Term::Short })
    }

    pub fn stop_pings(&self, master: &mut Member) -> Result {
        master.link.call(cmd("CONFIG").arg("SET").arg(PING_PERIOD).arg(NO_PINGS_S))
    }

    /// Begins or renews the short pause, and returns the state of the paused master.
    pub fn renew(&self, master: &mut Member) -> Result<State> {
        self.insist(self.short, master)
    }

    /// Makes the pause outlast a failover that begins now, and returns the state of the master.
    pub fn prolong(&mut self, master: &mut Member) -> Result<State> {
        let state = self.insist(self.long, master)?;
        self.term = Term::Until(now() + self.long);
        Ok(state)
    }

    /// Waits for a stalled master. The sentinels may replace it meanwhile, and if it resumed late in
    /// its pause, they would not demote it in time.
    fn insist(&self, length: Duration, master: &mut Member) -> Result<State> {
        loop {
            let start = now();
            match pause_for(length, master) {
                Err(_) if now() - start >= MIN_SILENCE && self.length() < self.long => {}
                outcome => return outcome,
            }
        }
    }

    pub fn is_short(&self) -> bool {
        matches!(self.term, Term::Short)
    }

    /// Returns whether further renewals could make the sentinels take the master for dead.
    pub fn may_alarm(&self) -> bool {
        self.length() > self.short
    }

    /// Makes the old master a replica, and cuts its pause to a short one. If it refuses to follow,
    /// its long pause stays, because it would lose all further writes.
    pub fn demote(&self, old: &mut Member, successor: &Place) -> Result {
        // A kill after REPLICAOF would leave a paused replica, which applies nothing. So the program
        // sends these commands together. A transaction would need the permission for EXEC.
        let mut steps = pipe();
        steps.add_command(replicaof(successor));
        steps.cmd("CLIENT").arg("UNPAUSE");
        steps.add_command(client_pause(MAX_SHORT_PAUSE));
        let outcome = old.link.call_all(&steps);
        if outcome.is_err()
            && let Term::Until(end) = self.term
            && self.renew(old).is_ok()
        {
            pause_for(end.saturating_sub(now()), old)?;
        }
        outcome
    }

    pub fn length(&self) -> Duration {
        now() - self.start
    }

    pub fn end(&self, master: &mut Member) -> Result {
        master.link.call(cmd("CLIENT").arg("UNPAUSE"))
    }

    pub fn resume_pings(&self, master: &mut Member) -> Result {
        let period_s = self.period_s;
        let outcome = master.link.call(cmd("CONFIG").arg("SET").arg(PING_PERIOD).arg(period_s));
        outcome
            .map_err(|it| it.and(&format!("if it runs, set its {PING_PERIOD} back to {period_s}")))
    }
}

fn pause_for(length: Duration, master: &mut Member) -> Result<State> {
    master.link.call::<()>(&client_pause(length))?;
    let state = master.state()?;
    if state.id() != master.id() {
        Err(master.failure("has restarted"))
    } else if !state.is_master() {
        Err(master.failure("has become a replica"))
    } else {
        Ok(state)
    }
}

fn client_pause(length: Duration) -> Cmd {
    cmd("CLIENT").arg("PAUSE").arg(length.as_millis()).arg("WRITE").clone()
}
