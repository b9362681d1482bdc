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
const NO_PINGS: &[u8] = b"1000000";
const DEFAULT_PERIOD: &[u8] = b"10";

pub struct Pause {
    /// The master's own period of pings.
    period: Vec<u8>,
    start: Duration,
}

impl Pause {
    /// Changes nothing yet.
    pub fn prepare(group: &mut Group) -> Result<Self> {
        let mut period = DEFAULT_PERIOD.to_vec();
        // If a killed run has left its value on the master, a replica knows the usual one.
        for member in group.members() {
            let own = member.setting(PING_PERIOD)?;
            if own != NO_PINGS {
                period = own;
                break;
            }
        }
        Ok(Self { period, start: now() })
    }

    pub fn stop_pings(&self, master: &mut Member) -> Result {
        master.link.call(cmd("CONFIG").arg("SET").arg(PING_PERIOD).arg(NO_PINGS))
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
        let outcome = master.link.call(cmd("CONFIG").arg("SET").arg(PING_PERIOD).arg(&self.period));
        let period = String::from_utf8_lossy(&self.period);
        outcome.map_err(|it| it.and(&format!("if it runs, set its {PING_PERIOD} back to {period}")))
    }
}
