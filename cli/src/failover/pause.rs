//! Keeps the master from writing anything, so that the replicas can catch up with it.

use super::group::Group;
use super::member::{Member, State};
use crate::clock::now;
use crate::failure::Result;
use redis_lock_client::redis::cmd;
use std::time::Duration;

/// The program renews the pause all the time. After `kill -9`, the pause ends by itself.
const PAUSE_MS: u64 = 5_000;

/// Even a paused master sends pings. They would put the other servers ahead of the new master,
/// and each would need a full synchronization.
const PING_PERIOD: &str = "repl-ping-replica-period";
pub const NO_PINGS_S: u64 = 1_000_000;
const DEFAULT_PERIOD_S: u64 = 10;

pub struct Pause {
    /// The master's own period of pings.
    period_s: u64,
    start: Duration,
}

impl Pause {
    /// Changes nothing yet.
    pub fn prepare(group: &mut Group) -> Result<Self> {
        let mut period_s = DEFAULT_PERIOD_S;
        // If a killed run has left its value on the master, a replica knows the usual one.
        for member in group.members() {
            let own_s = member.setting(PING_PERIOD)?;
            if own_s != NO_PINGS_S {
                period_s = own_s;
                break;
            }
        }
        Ok(Self { period_s, start: now() })
    }

    pub fn stop_pings(&self, master: &mut Member) -> Result {
        master.link.call(cmd("CONFIG").arg("SET").arg(PING_PERIOD).arg(NO_PINGS_S))
    }

    /// Begins or prolongs the pause, and returns the state of the paused master.
    pub fn renew(&self, master: &mut Member) -> Result<State> {
        master.link.call::<()>(cmd("CLIENT").arg("PAUSE").arg(PAUSE_MS).arg("WRITE"))?;
        let state = master.state()?;
        if state.id() != master.id() {
            Err(master.failure("has restarted"))
        } else if !state.is_master() {
            Err(master.failure("has become a replica"))
        } else {
            Ok(state)
        }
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
