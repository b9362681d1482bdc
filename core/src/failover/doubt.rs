//! Rule 4: a master is in doubt until it has heard from two servers that have forgotten nothing.
//!
//! Two of the three servers have stored each lease in use, and any two servers include one of those.
//! Two such servers are a *quorum*. One is too few, because it can be the one that missed the grant.

use super::confirm::MAX_REPLICAS;
use super::group::Group;
use super::notes::Header;
use crate::formats::messages::Status;
use crate::time::{BootTime, Millis};
use std::collections::BTreeMap;

/// The maximum number of answers to one question that a master keeps. A group has only two
/// replicas, so this only limits the memory.
const MAX_ANSWERS: usize = 16;

/// Five years. See [`Voter::leases_until`].
const LONGEST_REAL_GAP: Millis = Millis::new(Millis::MAX.get() / 2);

/// A server's [`Status`] on the local clock. It decides whether and when the server can be part of a
/// quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Voter {
    pub group: Group,
    /// The time by which every lease that the server may have forgotten has ended.
    pub gap_until: BootTime,
}

impl Voter {
    pub fn of(now: BootTime, status: Status) -> Self {
        // All servers without a gap get the same value, regardless of when they answered.
        let gap_until = match status.gap_ms {
            0 => BootTime::ZERO,
            gap_ms => now.after(Millis::new(gap_ms)),
        };
        Self { group: status.group, gap_until }
    }

    pub fn status(self, now: BootTime) -> Status {
        Status { group: self.group, gap_ms: now.until(self.gap_until).get() }
    }

    /// Returns the end of the gap, or zero if the gap stands for no lease. Version 0.2.0 reads the
    /// file of a new server as a gap of ten years, and passes that gap on.
    pub fn leases_until(self, now: BootTime) -> BootTime {
        let is_endless = now.until(self.gap_until) > LONGEST_REAL_GAP;
        if is_endless { BootTime::ZERO } else { self.gap_until }
    }
}

/// The answer of a replica to the latest question.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Heard {
    pub voter: Voter,
    /// The notes that the master has not dealt with yet. The answer counts only without such notes,
    /// because the master must have the replica's leases, and not only know that they exist.
    pub notes: Option<Header>,
    /// Whether the replica has begun its link with a snapshot.
    pub has_loaded: bool,
    /// Whether an all-clear has named the replica.
    pub is_cleared: bool,
}

/// Why a doubt lasts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Too few replicas have answered.
    #[default]
    Silence,
    /// A server has no ID.
    NewServer,
    /// Two servers have different IDs.
    OtherGroup,
    /// A server has a gap.
    Crash,
}

/// The texts for one reason of a doubt.
pub struct ReasonText {
    /// The value of `redislock_doubt_reason`.
    pub name: &'static str,
    /// The value of `redislock_one_holder`.
    pub verdict: &'static str,
    /// The text for errors and the server log. It gives the reason, and says what ends the wait.
    pub explanation: &'static str,
}

impl Reason {
    /// Returns the texts for INFO, errors and the server log.
    pub fn text(self) -> ReasonText {
        match self {
            Self::Silence => ReasonText {
                name: "silence",
                verdict: "waits because too few replicas answer",
                explanation: "too few replicas answer: their answers end the wait",
            },
            Self::NewServer => ReasonText {
                name: "new-server",
                verdict: "waits because a server is new",
                explanation: "a server is new: two servers of the group end the wait, or three new ones",
            },
            Self::OtherGroup => ReasonText {
                name: "other-group",
                verdict: "waits because a server is from another group",
                explanation: "a server is from another group: two servers of this group end the wait",
            },
            Self::Crash => ReasonText {
                name: "crash",
                verdict: "waits because a server has crashed",
                explanation: "a server has crashed: two servers that remember their locks end the wait",
            },
        }
    }
}

/// The reason and the expected end of a doubt, for errors, INFO and the server log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Estimate {
    pub reason: Reason,
    /// The time at which the doubt ends if the answers stay as they are.
    pub until: BootTime,
}

/// The doubt of a master, its latest question, and the answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Doubt {
    /// The time from which the master may close the doubt, or `None` if the doubt is closed.
    until: Option<BootTime>,
    /// Whether a quorum has vouched for `until`. Otherwise `until` is only a time-out. Is false
    /// while the doubt is closed.
    has_quorum: bool,
    /// The latest question since the doubt began. It outlives the doubt, so that a replica that
    /// answers late still gets its all-clear.
    question: Option<u128>,
    /// The answers to `question`, by their nonces, so that a repeated answer counts once. No answer
    /// is cleared while the doubt is open.
    answers: BTreeMap<u64, Heard>,
}

impl Doubt {
    /// Begins a doubt, or makes it last longer. Earlier answers no longer count.
    pub fn begin(&mut self, until: BootTime) {
        *self = Self { until: self.until.max(Some(until)), ..Self::default() };
    }

    /// Delays the time-out, because a lease that the master lacks may last until `end`. A quorum
    /// knows that lease or has outlasted it, so the end that a quorum has set stays.
    pub fn outlast(&mut self, end: BootTime) {
        if self.is_open() && !self.has_quorum {
            self.until = self.until.max(Some(end));
        }
    }

    pub fn close(&mut self) {
        self.until = None;
        self.has_quorum = false;
    }

    pub fn is_open(&self) -> bool {
        self.until.is_some()
    }

    pub fn until(&self) -> BootTime {
        self.until.unwrap_or(BootTime::ZERO)
    }

    pub fn ask(&mut self, question: u128) {
        self.question = Some(question);
        self.answers.clear();
    }

    pub fn question(&self) -> Option<u128> {
        self.question
    }

    pub fn answers(&self) -> &BTreeMap<u64, Heard> {
        &self.answers
    }

    /// Records an answer to the latest question. An answer can arrive twice.
    pub fn hear(&mut self, nonce: u64, heard: Heard) {
        debug_assert!(self.question.is_some(), "an answer has no question");
        if self.answers.len() < MAX_ANSWERS {
            self.answers.entry(nonce).or_insert(heard);
        }
    }

    /// Returns whether this replica has offered notes that the master has not dealt with.
    pub fn has_notes_of(&self, nonce: u64) -> bool {
        self.answers.get(&nonce).is_some_and(|heard| heard.notes.is_some())
    }

    /// The master has dealt with the notes of this replica.
    pub fn drop_notes(&mut self, nonce: u64) {
        debug_assert!(self.has_notes_of(nonce), "the replica has offered no notes");
        self.answers.entry(nonce).and_modify(|heard| heard.notes = None);
    }

    /// Returns the nonces that no all-clear has named yet. The caller must put them into an
    /// all-clear.
    pub fn take_uncleared(&mut self) -> Vec<u64> {
        debug_assert!(!self.is_open(), "a master in doubt gives an all-clear");
        let mut nonces = Vec::new();
        for (nonce, heard) in self.answers.iter_mut().filter(|(_, heard)| !heard.is_cleared) {
            heard.is_cleared = true;
            nonces.push(*nonce);
        }
        nonces
    }

    /// Shortens the doubt as far as the answers without notes allow. It never lengthens the doubt,
    /// because every old lease has ended by the time-out.
    pub fn count(&mut self, master: Voter) {
        let counted = self.answers.values().filter(|heard| heard.notes.is_none());
        if let Some(end) = end_with(master, counted)
            && self.until.is_some_and(|until| end <= until)
        {
            self.until = Some(end);
            self.has_quorum = true;
        }
    }

    /// Returns the time at which the doubt ends if the master takes all notes.
    pub fn end_with_notes(&self, master: Voter) -> Option<BootTime> {
        end_with(master, self.answers.values())
    }

    pub fn estimate(&self, now: BootTime, master: Voter) -> Estimate {
        let servers = || self.answers.values().map(|heard| heard.voter).chain([master]);
        let end = self.end_with_notes(master).filter(|end| now < *end);
        let reason = if end.is_some() {
            Reason::Crash
        } else if servers().any(|one| servers().any(|other| one.group.differs(other.group))) {
            Reason::OtherGroup
        } else if servers().any(|it| it.group == Group::New) {
            Reason::NewServer
        } else if servers().any(|it| now < it.gap_until) {
            Reason::Crash
        } else {
            Reason::Silence
        };
        Estimate { reason, until: end.map_or(self.until(), |end| end.min(self.until())) }
    }

    /// Panics if the state is inconsistent.
    pub fn check(&self) {
        assert!(self.question.is_some() || self.answers.is_empty(), "an answer has no question");
        if self.is_open() {
            assert!(self.answers.values().all(|it| !it.is_cleared), "an all-clear came too early");
        } else {
            assert!(!self.has_quorum, "the next doubt would ignore longer gaps");
        }
    }
}

/// Returns the earliest time at which enough servers have no gap: two servers of one group, or
/// three new servers. Unless the master is new, the two servers must be in the master's group.
///
/// A server counts from the end of its gap. So the function sorts the servers by that time, and finds
/// the first one that completes a quorum with those before it. For example, the gap of the master M
/// ends in 60 seconds, R1 has no gap, and the gap of R2 ends in 20 seconds:
///
/// | groups of M, R1, R2 | quorum | end |
/// |---|---|---|
/// | A, A, A | R1 and R2 | in 20 seconds |
/// | A, A, B | R1 and M | in 60 seconds |
/// | A, B, B | none, because group B never had the leases of M | `None` |
/// | new, A, A | R1 and R2, because M has lost its ID with its disk | in 20 seconds |
/// | new, new, new | all three | in 60 seconds |
/// | new, new, A | none | `None` |
///
/// Two new servers are too few, because they can stand in for the very two that knew a lease.
fn end_with<'a>(master: Voter, answers: impl Iterator<Item = &'a Heard>) -> Option<BootTime> {
    let replicas = answers.map(|heard| heard.voter).filter(|it| master.group.accepts(it.group));
    let mut servers: Vec<Voter> = replicas.chain([master]).collect();
    servers.sort_by_key(|it| it.gap_until);
    let is_enough = |last: usize| {
        let mut earlier = servers[..last].iter().map(|it| it.group);
        match servers[last].group {
            Group::New => earlier.filter(|it| *it == Group::New).count() >= MAX_REPLICAS,
            group => earlier.any(|it| it.fits(group)),
        }
    };
    (0..servers.len()).find(|last| is_enough(*last)).map(|last| servers[last].gap_until)
}
