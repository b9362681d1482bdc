//! Rule 6: the steps of `core/src/engine/apply_notes.rs`, for one key. Each drop of a server's data can
//! add a page with one note.

use super::clients::{Reply, Withheld};
use super::forge;
use super::hold::{KEY, SmallHold};
use super::replication::Change;
use super::{Id, Part, Setup, Strict, World};
use redis_lock_core::{Hold, Merge, Note, Takeover};

impl World {
    /// Begins a takeover, turns a page, or ends the takeover.
    pub(super) fn take_over(&mut self, setup: &Setup, id: Id) {
        if self.has_all_notes(id) {
            self.compare_with_notes(setup, id);
            self.end_takeover(setup, id);
            return;
        }
        let now = self.now();
        // Allowing a merge rules out no other case, because the master still takes notes with an
        // order first.
        if let Some(token) = self.edit(id).recovery.begin_takeover(now, true) {
            let server = self.edit(id);
            server.largest_token = server.largest_token.max(token as u8);
            let takeover = server.recovery.takeover();
            let is_merge = takeover.is_some_and(|it| it.can_go_on() && !it.is_replacing());
            self.clients.is_excused |= is_merge && setup.strict == Strict::UntilMerge;
            self.refuse_before_notes(setup, id);
        }
        match self.edit(id).recovery.turn_page(now) {
            Some(message) => self.apply(setup, id, Some(Change::Message(message))),
            None if setup.has(Part::OwnNotes) => self.take_page(setup, id),
            None => drop(self.take_note(id)),
        }
    }

    pub(super) fn has_all_notes(&self, id: Id) -> bool {
        self.at(id).recovery.takeover().is_some_and(Takeover::has_all_notes)
    }

    fn is_replacing(&self, id: Id) -> bool {
        self.at(id).recovery.takeover().is_some_and(Takeover::is_replacing)
    }

    fn take_note(&mut self, id: Id) -> Option<Note> {
        self.edit(id).recovery.takeover_mut()?.take_note()
    }

    fn refuse_before_notes(&mut self, setup: &Setup, id: Id) {
        let fails = |request: &Withheld| match request.reply {
            Reply::Grant | Reply::Extension => setup.has(Part::WithheldRepliesFail),
            Reply::Denial => setup.has(Part::WithheldDenialsFail),
            Reply::Release => false,
        };
        self.refuse_all(setup, |it| it.server == id && !it.is_stuck() && fails(it));
    }

    /// Applies the notes of the open page, if there is one.
    pub(super) fn take_page(&mut self, setup: &Setup, id: Id) {
        while let Some(note) = self.take_note(id) {
            if self.is_released(setup, id, SmallHold::of(&note.hold).owner) {
                continue;
            }
            let new = match self.is_replacing(id) {
                true => Some(SmallHold::of(&note.hold)),
                false => merge(setup, self.hold(id), note.hold),
            };
            if new != self.hold(id) || setup.has(Part::UnchangedHoldIsSent) {
                self.apply(setup, id, Some(Change::Hold(new)));
            }
            if setup.has(Part::NotedHoldStays) {
                self.keep_hold(id);
            }
        }
    }

    /// Returns whether the master skips the notes of this owner.
    fn is_released(&self, setup: &Setup, id: Id, owner: u8) -> bool {
        let is_its_release = |request: &Withheld| {
            request.server == id && request.owner == owner && request.reply == Reply::Release
        };
        let is_withheld = self.clients.withheld.iter().any(is_its_release);
        is_withheld && setup.has(Part::ReleaseAppliesToNotes)
            || self.at(id).remembered_releases & 1 << owner != 0
    }

    /// Ends or cools a hold that the notes lack.
    fn compare_with_notes(&mut self, setup: &Setup, id: Id) {
        let takeover = self.at(id).recovery.takeover().expect("the master has all notes");
        let Some(hold) = self.hold(id).filter(|it| takeover.lacks(KEY, &it.real())) else { return };
        let (part, new) = match takeover.is_replacing() {
            true => (Part::MissingHoldEnds, None),
            false => (Part::MissingHoldCools, Some(SmallHold { is_cooling: true, ..hold })),
        };
        if setup.has(part) && new != Some(hold) {
            self.apply(setup, id, Some(Change::Hold(new)));
        }
    }

    fn end_takeover(&mut self, setup: &Setup, id: Id) {
        let now = self.now();
        let is_replacing = self.is_replacing(id);
        let server = self.edit(id);
        let wrong_stamp = match setup.without {
            _ if is_replacing => None,
            Some(Part::MergeDropsOwnStamp) => Some(forge::stamp_of_copy(&server.recovery)),
            Some(Part::MergeDropsNotedStamp) => Some(server.recovery.memory(now).stamp),
            _ => None,
        };
        server.recovery.end_takeover();
        if let Some(stamp) = wrong_stamp {
            forge::set_stamp_of_copy(&mut server.recovery, server.nonce, stamp);
        }
    }
}

/// Returns the hold of a master after it has merged a note.
fn merge(setup: &Setup, old: Option<SmallHold>, note: Hold) -> Option<SmallHold> {
    match Merge::of(old.map(SmallHold::real).as_slice(), &note) {
        Merge::Same(..) if !setup.has(Part::LaterEnd) => old,
        Merge::Contested(_) if !setup.has(Part::Contested) => old,
        Merge::Contested(mut hold) if !setup.has(Part::ContestedHasNoClient) => {
            hold.owner = note.owner;
            Some(SmallHold::of(&hold))
        }
        Merge::Same(_, hold) | Merge::Beside(hold) | Merge::Contested(hold) => {
            Some(SmallHold::of(&hold))
        }
    }
}
