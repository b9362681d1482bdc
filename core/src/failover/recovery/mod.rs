//! How a master with confirmed grants learns that it knows every lease.
//!
//! Two of three servers know each lease that a client has heard of. If a member of the group
//! forgets a lease, the member has a gap that outlasts that lease. So a master knows all leases
//! once it has heard from two members without a gap. The master itself can be one of the two. A
//! second master can confirm a grant only with one of the replicas. The first master's knowledge
//! therefore stays complete until a replica comes online again.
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

/// The notes, the gap and the doubt of one server. A master may ask, take notes and clear at any
/// time; `Pace` chooses a fast order. Debug builds assert the other rules for calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Recovery {
    /// The group and the gap of this server.
    own: Voter,
    /// The stamp of the locks that the server has now.
    stamp: Stamp,
    notes: Notes,
    /// Changes with the notes, so that an all-clear for an earlier state does not count.
    nonce: u64,
    /// Whether the server has dropped its data since its latest link came up.
    has_dropped: bool,
    /// Whether the latest link began with a snapshot. If so, the server's notes contain everything
    /// that it knew before.
    has_loaded: bool,
    doubt: Doubt,
    takeover: Option<Takeover>,
    switch: Switch,
    last_break: Break,
}

/// The latest change with which a master has broken locks, such as DEL or FLUSHALL.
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
