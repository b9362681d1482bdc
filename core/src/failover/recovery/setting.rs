//! Rule 8: an operator switches confirmed grants off and on.
//!
//! Without the setting, a server takes no notes and writes no gap. It can then lose leases silently,
//! so it must not count as a member afterwards, unless an operator vouches for it.

use super::{Break, Recovery};
use crate::failover::doubt::Voter;
use crate::failover::group::Group;
use crate::failover::notes::Notes;
use crate::failover::stamp::Stamp;
use crate::failover::switch::Switch;
use crate::time::BootTime;

impl Recovery {
    /// An operator has switched the setting off, which ends doubt, gap and notes. This is the way
    /// out of a wait that no server can end. The operator vouches that no forgotten lease is in
    /// use.
    pub fn switch_off(&mut self, is_master: bool) {
        self.demote();
        self.notes = Notes::default();
        self.last_break = Break::Confirmed;
        self.own.gap_until = BootTime::ZERO;
        // The operator vouches for this server, so it counts like a member of any group.
        if self.own.group == Group::New {
            self.own.group = Group::Any;
        }
        if is_master {
            self.stamp.go_on_alone();
        }
        self.switch = Switch::Vouched;
    }

    /// The server gets a new role or a new link, or drops its data, while the setting is off. It
    /// may have lost or missed leases, so the operator's word no longer holds.
    pub(crate) fn on_unwatched_change(&mut self) {
        self.switch = Switch::Unwatched;
    }

    /// An operator has switched the setting on. Returns whether the server is new, so that a master
    /// must begin a doubt.
    pub fn switch_on(&mut self, nonce: u64) -> bool {
        let is_new = std::mem::take(&mut self.switch) == Switch::Unwatched;
        if is_new {
            self.become_new(nonce);
        }
        is_new
    }

    /// The server runs without the setting, or has done so. The gap and the notes from its file
    /// remain, in the form of a gap. Otherwise three servers that start this way would look like a
    /// first start, while a lease of their last run is in use.
    pub fn become_new(&mut self, nonce: u64) {
        let gap_until = self.own.gap_until.max(self.notes.until());
        let own = Voter { group: Group::New, gap_until };
        *self = Self { own, stamp: Stamp::Files, ..Self::new(nonce) };
    }
}
