//! The replicas that a commit or a long lease waits for.
//!
//! Any replica can be promoted, so such a reply waits for all of them. A replica that is missing or
//! behind is *late*. It may be dead, or it may be the new master. So it counts until the witnesses
//! have ruled that out.

use super::look::Address;
use super::watch::Watch;
use crate::formats::greetings::Standing;
use crate::time::{BootTime, Millis};
use std::collections::BTreeMap;

/// How long a reply waits for all counted replicas. That includes the time to drop a late one.
pub const MAX_WAIT_FOR_ALL: Millis = Millis::new(10_000);

/// A replica keeps up if it reaches an offset within this time. It reports once a second by itself.
const PERIOD: Millis = Millis::new(1_200);

/// How far one connection of a replica is in the replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The address of the replica.
    pub address: Address,
    /// The offset that it has confirmed. It is zero for a backup tool.
    pub offset: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Counted {
    /// Since when each counted replica is late.
    replicas: BTreeMap<Address, Option<BootTime>>,
    /// The standings that replicas have reported since the latest arrival.
    standings: BTreeMap<Address, Standing>,
    /// The offset of the master at the beginning of this period.
    mark: u64,
    period_end: BootTime,
    /// After an arrival or a departure, the engine needs reports until this time.
    awaits_reports_until: Option<BootTime>,
}

impl Counted {
    #[inline]
    pub fn count(&self) -> usize {
        self.replicas.len()
    }

    pub fn late(&self) -> usize {
        self.replicas.values().flatten().count()
    }

    pub fn needs_report(&self) -> bool {
        self.awaits_reports_until.is_some()
    }

    pub fn standing(&self, address: Address) -> Standing {
        self.standings.get(&address).copied().unwrap_or(Standing::USUAL)
    }

    /// Returns the number of replicas whose reports confirm no grant.
    pub fn unfit(&self) -> usize {
        self.standings.values().filter(|it| !it.can_confirm).count()
    }

    /// The server does not say which replica has arrived, so all of them repeat their standings.
    pub fn on_arrival(&mut self, now: BootTime) {
        self.standings.clear();
        self.awaits_reports_until = Some(now.after(PERIOD));
    }

    pub fn on_departure(&mut self) {
        self.awaits_reports_until.get_or_insert_default();
    }

    pub fn on_standing(&mut self, address: Address, standing: Standing) {
        self.standings.insert(address, standing);
        if !standing.can_be_promoted {
            self.replicas.remove(&address);
        }
    }

    /// Stops waiting for the replicas that `is_gone` accepts.
    pub fn forget(&mut self, is_gone: impl Fn(Address) -> bool) {
        self.replicas.retain(|address, _| !is_gone(*address));
    }

    /// Returns the largest offset that all counted replicas have reached. The master is at `sent`.
    pub fn report(
        &mut self,
        now: BootTime,
        sent: u64,
        online: &[Progress],
        watch: &Watch,
    ) -> Option<u64> {
        // A replica that has connected again can appear twice, with its dead connection.
        let reached = |address: &Address| {
            let own = online.iter().filter(|it| it.address == *address && it.offset > 0);
            own.map(|it| it.offset).max()
        };
        // After a stall of the master, or a time without reports, the old mark proves nothing.
        if self.period_end.after(PERIOD) <= now {
            self.begin_period(now, sent);
        }
        let mut has_all = true;
        for &Progress { address, offset } in online {
            match self.standing(address).can_be_promoted {
                true if offset >= self.mark.max(1) => _ = self.replicas.insert(address, None),
                true => has_all = false,
                false => {}
            }
        }
        let needed = if self.period_end <= now { self.begin_period(now, sent) } else { 0 };
        self.replicas.retain(|address, late_since| {
            if reached(address).is_none_or(|offset| offset < needed) {
                late_since.get_or_insert(now);
            }
            late_since.is_none_or(|since| !watch.rules_out_promotion_by(since))
        });
        self.standings.retain(|address, _| online.iter().any(|it| it.address == *address));
        self.awaits_reports_until.take_if(|until| has_all || *until <= now);
        self.replicas.keys().map(reached).min().unwrap_or(Some(sent))
    }

    /// Returns the mark of the period that has ended.
    fn begin_period(&mut self, now: BootTime, sent: u64) -> u64 {
        self.period_end = now.after(PERIOD);
        std::mem::replace(&mut self.mark, sent)
    }
}
