//! How a master with confirmed grants learns that it knows every lease. `docs/PROTOCOL.md` explains
//! the protocol, and numbers its rules.
//!
//! Two of three servers know each lease that a client has heard of. If a member of the group
//! forgets a lease, the member has a gap that outlasts that lease. So a master knows all leases
//! once it has heard from two members without a gap. The master itself can be one of the two. A
//! second master can confirm a grant only with one of the replicas. The first master's knowledge
//! therefore stays complete until a replica comes online again.
//!
//! This file has the state and its invariants. The other files have one job each:
//!
//! | file | content |
//! |---|---|
//! | `memory` | what a server remembers of the locks that it drops or loses |
//! | `answers` | what a replica answers |
//! | `questions` | what a master asks, and when it gives the all-clear |
//! | `newest_copy` | which notes a master takes over |
//! | `setting` | what remains when an operator switches the setting |
//!
//! `core/tests/failover` tries all short sequences of failures on this type, so run `make test-model`
//! after each change.

mod answers;
mod memory;
mod newest_copy;
mod questions;
mod setting;

pub use memory::Dropping;

use super::doubt::{Doubt, Voter};
use super::notes::Notes;
use super::stamp::Stamp;
use super::switch::Switch;
use super::takeover::{Source, Takeover};

/// The notes, the gap and the doubt of one server.
///
/// # The order of calls
///
/// A master may call `ask`, `hear`, `begin_takeover`, `turn_page` and `clear` in any order. Each
/// checks its own condition, and does nothing if it comes too early. `Pace` chooses a fast order.
/// The notes of a takeover are reachable only through a [`Takeover`], which exists only during one.
///
/// Four orders remain for the caller, because they involve data that this type does not have:
///
/// 1. `keep` comes before the server drops its data, and before `memory`. Otherwise the server
///    forgets leases without notes or a gap.
/// 2. On a master, `step_down` comes before `keep` and `demote`. Otherwise a copy with broken locks
///    keeps the master's stamp, and can replace a copy that still has those locks.
/// 3. `doubt` comes before the first report of a replica that has come online. Otherwise that
///    replica confirms grants before it has told what it knows.
/// 4. `end_takeover` comes after the caller has applied all notes, and has dealt with the holds
///    that the notes lack. Otherwise the copy gets a stamp that promises more than it has.
///
/// Debug builds notice an unconfirmed break on a replica, and an `end_takeover` before the last note.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Recovery {
    /// The group and the gap of this server. The gap outlasts each lease in use that a member has
    /// stored, but has neither in its locks nor in its notes.
    own: Voter,
    /// The stamp of the locks that the server has now. It is never `Counting` during a doubt,
    /// because another master may have begun a later term.
    stamp: Stamp,
    /// The holds of dropped data. They stay until a takeover or an all-clear has put them into the
    /// server's locks, or has shown that they are outdated.
    notes: Notes,
    /// Changes whenever the notes grow, so that an all-clear for an earlier state does not count.
    nonce: u64,
    /// Whether the server has dropped its data since its latest link came up.
    has_dropped: bool,
    /// Whether the latest link began with a snapshot. If so, the server's notes contain everything
    /// that it knew before.
    has_loaded: bool,
    /// Only a master has an open doubt.
    doubt: Doubt,
    /// Exists only on a master that does not know all leases yet. Its source is either the master's
    /// own notes, or an answer to the latest question. The master's own notes come first.
    takeover: Option<Takeover>,
    /// Matters only while the setting is off.
    switch: Switch,
    /// Is always `Confirmed` on a replica, because `step_down` turns an open break into a gap.
    last_break: Break,
}

/// The latest change with which a master has broken locks, such as DEL or FLUSHALL. A replica that
/// confirms it has all earlier breaks too, so one offset is enough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Break {
    /// A replica has confirmed each break, or there has been none.
    #[default]
    Confirmed,
    /// The offset of the break is not known until the next report.
    Unsent,
    /// No replica has confirmed this offset yet.
    Sent(u64),
}

impl Recovery {
    /// Returns the state of a server that has certainly forgotten nothing, and fits every group ID.
    pub fn new(nonce: u64) -> Self {
        Self { nonce, ..Self::default() }
    }

    /// Panics if the state is inconsistent. The time for this does not grow with the notes.
    pub fn check(&self, is_master: bool) {
        self.stamp.check();
        self.notes.check();
        self.doubt.check();
        if !is_master {
            assert!(!self.doubt.is_open(), "a replica is in doubt");
            assert!(self.takeover.is_none(), "a replica takes notes over");
            assert_eq!(self.last_break, Break::Confirmed, "a master has not stepped down");
        }
        let is_counting = matches!(self.stamp, Stamp::Counting(_));
        assert!(!(is_counting && self.doubt.is_open()), "a master in doubt has kept its term");
        let Some(takeover) = &self.takeover else { return };
        takeover.check();
        assert!(!self.knows_all(), "a master confirms during a takeover");
        match takeover.source {
            Source::Master => assert!(!self.notes.is_empty(), "the master's notes are gone"),
            Source::Replica(nonce) => {
                assert!(self.notes.is_empty(), "the master's own notes must come first");
                assert!(self.doubt.has_notes_of(nonce), "the replica's answer is gone");
            }
        }
    }
}
