//! Lets a former master tell its successor how long the leases last that the successor lacks.
//! After a planned failover, there are none.

use crate::formats::greetings::{Stream, Testimony};
use crate::time::{BootTime, Millis, Now};
use serde::{Deserialize, Serialize};

/// Which offsets a replica must reach to have all that this master has sent. The master's own offset
/// would ask for too much, because it grows even while writes are paused.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// The offset in the first report after the latest change of a key.
    holds: u64,
    /// The same for the latest greeting. It is `None` until that report.
    greeting: Option<u64>,
    /// Whether a replica has come online since the start or the promotion.
    has_had_replica: bool,
    owes_greeting: bool,
}

impl Sent {
    pub fn on_arrival(&mut self) {
        self.has_had_replica = true;
        self.repeat_greeting();
    }

    pub fn repeat_greeting(&mut self) {
        self.owes_greeting = self.has_had_replica;
        self.greeting = None;
    }

    pub fn owes_greeting(&self) -> bool {
        self.owes_greeting
    }

    pub fn on_greeting(&mut self) {
        self.owes_greeting = false;
    }

    pub fn has_had_replica(&self) -> bool {
        self.has_had_replica
    }

    /// Records the master's offset, and whether a key has changed since the last call.
    pub fn on_report(&mut self, offset: u64, has_changed_key: bool) {
        if has_changed_key {
            self.holds = offset;
        }
        if !self.owes_greeting {
            self.greeting.get_or_insert(offset);
        }
    }
}

/// The ends of what a successor can lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ends {
    /// The leases that the master has granted without a replica.
    pub leases: BootTime,
    /// Its own pause.
    pub pause: BootTime,
    /// Its forgotten holds, and its wait after a crash.
    pub forgotten: BootTime,
}

/// A server's latest time as a master. The default is one of which it knows nothing more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reign {
    /// The stream, and an offset that includes all holds.
    stream: Stream,
    /// An offset that includes the forgotten holds.
    greeting: u64,
    ends: Ends,
    /// After this time, a third master may have granted locks.
    valid_until: BootTime,
    /// The ends can be late by this much, because they have not run down while the server was off.
    downtime: Millis,
}

/// A [`Reign`] in a file, with the clocks at the exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedReign {
    reign: Reign,
    boot: BootTime,
    unix_ms: u64,
}

impl Reign {
    /// Returns the reign of a master, for whose present `stream` the caller has updated `sent`. Any
    /// successor waits at least until `valid_until`.
    pub fn new(stream: Stream, sent: &Sent, ends: Ends, valid_until: BootTime) -> Self {
        Self {
            stream: Stream { offset: sent.holds, ..stream },
            greeting: sent.greeting.unwrap_or(u64::MAX),
            ends,
            valid_until,
            downtime: Millis::ZERO,
        }
    }

    /// Answers a new master that has reached the place `question` of its old master's stream.
    pub fn testify(&self, now: BootTime, question: Stream) -> Testimony {
        let is_predecessor = question.id == self.stream.id && now < self.valid_until;
        let unless_it_has = |offset: u64, end: BootTime| match is_predecessor {
            true if offset <= question.offset => Millis::ZERO,
            _ => now.until(end),
        };
        let leases = unless_it_has(self.stream.offset, self.ends.leases);
        let at_most = leases.max(now.until(self.ends.pause));
        Testimony {
            question,
            lacking: is_predecessor.then_some((at_most.minus(self.downtime), at_most)),
            forgotten: unless_it_has(self.greeting, self.ends.forgotten),
        }
    }

    pub fn save(self, now: Now) -> SavedReign {
        SavedReign { reign: self, boot: now.boot, unix_ms: now.wall.as_unix_ms() }
    }
}

impl SavedReign {
    /// Nothing proves how long the server has been off. So the wall clock shortens no lease, and
    /// only limits the time in which the reign is of use.
    pub fn restore(self, now: Now) -> Reign {
        let Self { reign, boot, unix_ms } = self;
        let downtime = Millis::new(now.wall.as_unix_ms().saturating_sub(unix_ms));
        let convert = |end: BootTime| now.boot.after(boot.until(end));
        let Ends { leases, pause, forgotten } = reign.ends;
        Reign {
            ends: Ends {
                leases: convert(leases),
                pause: convert(pause),
                forgotten: convert(forgotten),
            },
            valid_until: convert(reign.valid_until).before(downtime),
            downtime: reign.downtime.plus(downtime),
            ..reign
        }
    }
}
