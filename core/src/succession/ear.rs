//! Turns signs of life into the time at which enough peers have last spoken.

use crate::time::{BootTime, Millis};

/// How long the server needs to read what has piled up in its sockets.
const TIME_TO_DRAIN: Millis = Millis::new(200);

/// The first sign of life after a long silence does not count. It may have been sent before a stall
/// or a partition, and before the failover that followed.
#[derive(Debug, Default)]
pub(super) struct Ear {
    latest: Option<BootTime>,
    deaf_until: BootTime,
}

impl Ear {
    /// Returns the ear of a master that has just had proof of its role.
    pub fn open_at(now: BootTime) -> Self {
        Self { latest: Some(now), deaf_until: BootTime::ZERO }
    }

    /// Returns a time since which `needed` of the peers have spoken, and at least one. A silence is
    /// long if it exceeds the master's `patience`.
    pub fn hear(
        &mut self,
        now: BootTime,
        silences: impl Iterator<Item = Millis>,
        needed: usize,
        patience: Millis,
    ) -> Option<BootTime> {
        let mut silences = Vec::from_iter(silences);
        silences.sort_unstable();
        let at = now.before(*silences.get(needed.saturating_sub(1))?);
        if self.latest.is_none_or(|latest| latest.after(patience) < at) {
            self.deaf_until = now.after(TIME_TO_DRAIN);
        }
        self.latest = self.latest.max(Some(at));
        (self.deaf_until < at).then_some(at)
    }
}
