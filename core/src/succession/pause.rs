//! The time after a promotion in which a master grants nothing, because it may lack leases.
//!
//! First the old master can still grant locks. Then the leases must end that it has granted without
//! a replica.

use super::watch::{PATIENCE, SPREAD, patience_in_cluster};
use crate::formats::greetings::{Stream, Testimony};
use crate::formats::lease_file::Waits;
use crate::settings::Settings;
use crate::time::{BootTime, Millis};

/// A margin for clocks that run at different speeds, and for messages on their way.
pub(crate) const MARGIN: Millis = Millis::new(2_000);
/// No setting lets an old master grant for this long, so such a time stands for no end.
const YEAR: Millis = Millis::new(365 * 24 * 3_600_000);

/// The facts that a server knows at its promotion.
#[derive(Clone, Copy, Debug, Default)]
pub struct Promotion {
    /// The stream of the old master, and how much of it this server has.
    pub stream: Stream,
    /// Whether the server has had data, files of the module, a master, or the role of one.
    pub has_past: bool,
    /// The number of clients that listen to the channel of the sentinels.
    pub subscribers: usize,
    /// `cluster-node-timeout`, if the server can see the nodes of its cluster.
    pub node_timeout: Option<Millis>,
    /// Whether the cluster has flagged the old master as failed.
    pub has_master_failed: bool,
    /// `min-replicas-max-lag`.
    pub max_lag: Millis,
}

impl Promotion {
    /// Returns whether an empty server begins a new group, as if it had started as a master.
    fn is_first(&self, settings: &Settings) -> bool {
        !self.has_past
            && self.subscribers == 0
            && !settings.is_cluster
            && !settings.timed_quarantine
    }

    /// Returns how long the old master can still be sure.
    fn patience_left(&self) -> Millis {
        let Some(timeout) = self.node_timeout else { return PATIENCE.plus(SPREAD) };
        // Most masters have not heard from a failed one for the whole timeout.
        let silence = if self.has_master_failed { timeout } else { Millis::ZERO };
        patience_in_cluster(timeout).minus(silence)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// The server grants no locks before this time.
    until: BootTime,
    /// The old master may grant locks until this time. So it may give a lock to another owner if the
    /// lease expires before then.
    old_master_until: BootTime,
    /// The stream for whose master this server asks.
    question: Stream,
    is_answered: bool,
    /// While this server has too few replicas to accept writes, they may still follow the old master.
    /// That one then grants locks for this long after they have left it.
    time_without_replicas: Option<Millis>,
}

impl Pause {
    /// Returns the pause of a new master. `has_left` says whether it has told its master to forget it.
    pub fn at_promotion(
        now: BootTime,
        promotion: &Promotion,
        settings: &Settings,
        has_left: bool,
    ) -> Self {
        let mut pause = Self { question: promotion.stream, ..Self::default() };
        if !settings.has_pause() || promotion.is_first(settings) {
            return pause;
        }
        let mut left = promotion.patience_left().plus(MARGIN);
        if has_left && promotion.subscribers > 0 {
            // The old master expects no successor, and so never stops.
            left = Millis::MAX;
        } else if settings.timed_quarantine {
            // Without witnesses, only `min-replicas-to-write` stops the old master.
            left = left.max(promotion.max_lag.plus(MARGIN));
            pause.time_without_replicas = Some(left);
        }
        pause.wait_for_old_master(now.after(left), settings);
        pause
    }

    /// Returns the wait of a server that knows of no old master.
    pub fn ending_at(until: BootTime) -> Self {
        Self { until, ..Self::default() }
    }

    /// Makes the pause last at least until this time.
    pub fn last_until(&mut self, until: BootTime) {
        self.until = self.until.max(until);
    }

    fn wait_for_old_master(&mut self, until: BootTime, settings: &Settings) {
        self.old_master_until = until;
        self.until = until.after(settings.longest_unconfirmed());
    }

    /// Continues the pause of the previous run, unless a promotion has begun a longer one.
    pub fn resume(&mut self, now: BootTime, saved: Waits, settings: &Settings) {
        // An operator may have changed the settings to shorten the wait.
        let latest = saved.old_master_until.max(now).after(settings.longest_unconfirmed());
        self.last_until(saved.quarantine_until.min(latest));
        self.old_master_until = self.old_master_until.max(saved.old_master_until);
    }

    #[inline]
    pub fn until(&self) -> BootTime {
        self.until
    }

    pub fn old_master_until(&self) -> BootTime {
        self.old_master_until
    }

    /// Returns whether only the old master or an operator can end the pause.
    pub fn is_endless(&self, now: BootTime) -> bool {
        now.after(YEAR) < self.old_master_until
    }

    pub fn question(&self, now: BootTime) -> Option<Stream> {
        (now < self.until && !self.is_answered).then_some(self.question)
    }

    pub fn awaits_replicas(&self) -> bool {
        self.time_without_replicas.is_some()
    }

    /// Begins the pause again, for the last time if the server `can_write`.
    pub fn restart(&mut self, now: BootTime, can_write: bool, settings: &Settings) {
        if let Some(left) = self.time_without_replicas {
            self.wait_for_old_master(now.after(left), settings);
            self.time_without_replicas.take_if(|_| can_write);
        }
    }

    /// Applies the answer of a former master. Returns false if the answer is of no use.
    pub fn hear(&mut self, now: BootTime, testimony: &Testimony, settings: &Settings) -> bool {
        if self.question(now) != Some(testimony.question) {
            return false;
        }
        match testimony.lacking {
            Some((_, Millis::ZERO)) => *self = Self::default(),
            Some((at_least, at_most)) => {
                self.until = self.until.min(now.after(at_most)).max(now.after(at_least));
                // An earlier master can still be sure.
                let latest = now.after(PATIENCE).after(SPREAD).after(MARGIN);
                self.old_master_until = self.old_master_until.min(latest);
                self.time_without_replicas = None;
            }
            None if self.is_endless(now) => self.wait_for_old_master(now.after(MARGIN), settings),
            None => return false,
        }
        self.is_answered = true;
        true
    }
}
