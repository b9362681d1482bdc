//! When a master asks its replicas. Safety does not depend on this.

use super::recovery::{MAX_REPLICAS, Recovery};
use crate::time::{BootTime, Millis};

/// How long a master waits for answers without notes. The notes of a restarted replica can be of
/// locks that were released long ago, so the master uses them only if it must.
const TIME_BEFORE_NOTES: Millis = Millis::new(200);

/// The same while a connected replica is silent. The next question follows after a second.
const TIME_FOR_SLOW_REPLICA: Millis = Millis::new(700);

/// The longest pause between two questions is 2^9 seconds. The pause grows, because a new question
/// voids slow answers, and because tools that follow a master never answer.
const MAX_DOUBLINGS: u32 = 9;

#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// The time at which the server began to be in doubt.
    pub since: BootTime,
    /// The number of questions since the latest replica came online.
    questions: u32,
    /// The time of the latest question, and of the latest message.
    asked_at: BootTime,
    spoke_at: BootTime,
    /// The offset of the master when the latest replica came online, or `None` until a report.
    joined: Option<u64>,
    /// The number of replicas, and of those that have confirmed more than `joined`. Dead connections
    /// and backup tools do not.
    replicas: usize,
    alive: usize,
}

impl Pace {
    /// Makes the master ask as soon as it has a replica.
    pub fn restart(&mut self) {
        (self.questions, self.joined) = (0, None);
    }

    pub fn needs_report(&self) -> bool {
        self.joined.is_none()
    }

    pub fn report(&mut self, offset: u64, replicas: &[u64]) {
        let joined = *self.joined.get_or_insert(offset);
        self.replicas = replicas.len();
        self.alive = replicas.iter().filter(|it| **it > joined).count();
    }

    pub fn has_too_many_replicas(&self) -> bool {
        self.alive > MAX_REPLICAS
    }

    pub fn may_fetch(&self, now: BootTime, recovery: &Recovery) -> bool {
        let is_silent = recovery.answers() < self.replicas;
        let pause = if is_silent { TIME_FOR_SLOW_REPLICA } else { TIME_BEFORE_NOTES };
        self.asked_at.after(pause) <= now
    }

    /// Returns whether to ask: while the master is in doubt, or a replica is silent.
    pub fn is_question_due(&self, now: BootTime, recovery: &Recovery) -> bool {
        let pause = Millis::new(1_000 << self.questions.saturating_sub(1).min(MAX_DOUBLINGS));
        let is_open = now < recovery.doubt_until() || recovery.answers() < self.replicas;
        let is_time = self.questions == 0 || self.spoke_at.after(pause) <= now;
        self.replicas > 0 && is_open && is_time && !recovery.can_merge()
    }

    pub fn note_question(&mut self, now: BootTime) {
        (self.questions, self.asked_at, self.spoke_at) =
            (self.questions.saturating_add(1), now, now);
    }

    /// Records that the master has asked for a page, so that a long merge is not interrupted.
    pub fn note_progress(&mut self, now: BootTime) {
        self.spoke_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_waits_longer_for_a_connected_replica_before_it_uses_notes() {
        let (mut pace, recovery) = (Pace::default(), Recovery::default());
        let at = |ms| BootTime::default().after(Millis::new(ms));
        pace.note_question(at(0));
        assert!(pace.may_fetch(at(200), &recovery));
        pace.report(0, &[0]);
        assert!(!pace.may_fetch(at(699), &recovery));
        assert!(pace.may_fetch(at(700), &recovery));
    }
}
