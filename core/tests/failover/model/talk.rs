//! Rules 2 to 5: the calls of `Recovery` and `Merge`, and what is left out to drop a part.
//!
//! Fresh random numbers would make all states different. So the question of a server is always its
//! own number, and the model erases the older copies. A nonce is the smallest one that is not in use.

use super::hold::SmallHold;
use super::replication::Change;
use super::shared::Shared;
use super::{Bound, Id, LONGEST, Part, Restart, SERVERS, Setup, TTL, World, need, time};
use redis_lock_core::{Answer, Content, Memory, Merge, Message, Recovery, Summary};

const KEY: &[u8] = b"k";
const NONCES_PER_SERVER: u64 = 16;
/// A nonce that no server draws.
const FOREIGN_NONCE: u64 = 63;

pub fn first_nonce(id: Id) -> u64 {
    u64::from(id) * NONCES_PER_SERVER
}

fn question_of(change: &Change) -> Option<u128> {
    match change {
        Change::Message(Message::Ask(question) | Message::Tell { question, .. }) => Some(*question),
        _ => None,
    }
}

/// Rule 2: remember.
impl World {
    fn is_in_use(&self, nonce: u64) -> bool {
        let names = |change: &(u8, Change)| match &change.1 {
            Change::Message(Message::Tell { nonce: named, .. }) => *named == nonce,
            Change::Message(Message::Clear(named)) => named.contains(&nonce),
            _ => false,
        };
        self.servers.iter().any(|it| {
            it.heard & 1 << nonce != 0
                || it.answer.as_ref().is_some_and(|answer| answer.nonce == nonce)
                || it.backlog.iter().any(names)
        })
    }

    fn draw_nonce(&mut self, setup: &Setup, id: Id) -> u64 {
        if setup.has(Part::NewNonce) {
            let free = (first_nonce(id)..first_nonce(id + 1)).find(|it| !self.is_in_use(*it));
            self.edit(id).nonce = free.expect("a search uses few nonces");
        }
        self.at(id).nonce
    }

    pub(super) fn keep(&mut self, setup: &Setup, id: Id) {
        if !self.at(id).is_old {
            let (now, nonce) = (self.now(), self.draw_nonce(setup, id));
            let hold = self.hold(id).filter(|_| setup.has(Part::Notes)).map(SmallHold::real);
            let it = self.edit(id);
            let holds = hold.iter().map(|hold| (0, KEY, hold));
            it.recovery.keep(now, (nonce, it.largest_token.into()), holds);
        }
    }

    /// Returns the file that a server finds at its next start.
    fn shut_down(&mut self, setup: &Setup, id: Id, how: Restart) -> Option<Memory> {
        if self.at(id).is_old {
            let file = self.edit(id).stale_file.take().filter(|_| how != Restart::LostDisk);
            return file.as_deref().cloned();
        }
        need(matches!(how, Restart::Clean | Restart::OtherRelease))?;
        self.keep(setup, id);
        let mut memory = self.at(id).recovery.memory(self.now());
        memory.pages.retain(|_| setup.has(Part::NotesInFile));
        Some(memory)
    }

    pub(super) fn restart_recovery(&mut self, setup: &Setup, id: Id, how: Restart) {
        let file = self.shut_down(setup, id, how);
        let (now, nonce) = (self.now(), self.draw_nonce(setup, id));
        let it = self.edit(id);
        it.is_old ^= how == Restart::OtherRelease;
        it.recovery = Shared::new(match file {
            _ if it.is_old => {
                it.stale_file = file.filter(|_| !setup.has(Part::SameFile)).map(Shared::new);
                Recovery::default()
            }
            Some(file) => Recovery::after_shutdown(now, nonce, &file).expect("the file is whole"),
            None if it.master.is_none() && !setup.has(Part::OwnGap) => Recovery::new(nonce),
            None => Recovery::after_crash(now, nonce, LONGEST, how == Restart::LostDisk),
        });
        self.forget_void_question(id);
    }
}

/// Rules 3 and 5: doubt, and the all-clear.
impl World {
    pub(super) fn doubt(&mut self, setup: &Setup, id: Id) {
        if self.at(id).master.is_none() && !self.at(id).is_old {
            let now = self.now();
            self.edit(id).recovery.doubt(now, LONGEST);
            if !setup.has(Part::NewQuestion) && self.at(id).has_question {
                self.edit(id).recovery.ask(id.into());
            }
            self.forget_void_question(id);
        }
    }

    /// Erases a question, but only if the engine would really ignore an answer to it.
    pub(super) fn forget_void_question(&mut self, id: Id) {
        let content = Content::Summary(Summary::default());
        let mut probe = Recovery::clone(&self.at(id).recovery);
        probe.hear(self.now(), &Answer { question: id.into(), nonce: FOREIGN_NONCE, content });
        if probe.answers() == 0 {
            self.erase_question(id);
        }
    }

    fn erase_question(&mut self, asker: Id) {
        let is_meant = |change: &(u8, Change)| question_of(&change.1) == Some(asker.into());
        for id in SERVERS {
            if self.at(id).backlog.iter().any(is_meant) {
                self.edit(id).backlog.retain(|it| !is_meant(it));
            }
            if self.at(id).answer.as_ref().is_some_and(|it| it.question == asker.into()) {
                self.edit(id).answer = None;
            }
        }
        let it = self.edit(asker);
        (it.has_question, it.heard) = (false, 0);
    }

    /// Returns false if each master is in a doubt that neither an answer nor the time can end.
    pub(super) fn can_end_doubt(&self) -> bool {
        let end = time(self.tick + self.left(Bound::Ticks));
        let can_end = |id| {
            let it = self.at(id);
            it.master.is_none() && (it.has_question || it.recovery.doubt_until() <= end)
        };
        self.left(Bound::Asks) > 0
            || self.left(Bound::Ticks) >= TTL
            || SERVERS.into_iter().any(can_end)
    }

    pub(super) fn ask(&mut self, setup: &Setup, id: Id) -> Option<()> {
        need(self.at(id).history.is_some())?;
        let message = self.edit(id).recovery.ask(id.into())?;
        self.erase_question(id);
        self.edit(id).has_question = true;
        self.apply(setup, id, Some(Change::Message(message)));
        Some(())
    }

    pub(super) fn receive(&mut self, setup: &Setup, id: Id, message: &Message) {
        let now = self.now();
        let it = self.edit(id);
        let Some(master) = it.master.filter(|_| !it.is_old) else { return };
        let answer = match message {
            Message::Clear(_) if !setup.has(Part::ClearOnlyIfNamed) => {
                it.recovery.receive(now, &Message::Clear(vec![it.nonce]))
            }
            _ => it.recovery.receive(now, message),
        };
        // A replica answers to its own master, to which the question of another one means nothing.
        if let Some(answer) = answer.filter(|it| it.question == master.into()) {
            it.answer = Some(Shared::new(answer));
        }
    }

    pub(super) fn hear(&mut self, setup: &Setup, from: Id) -> Option<()> {
        let mut answer = self.edit(from).answer.take()?;
        let (now, id) = (self.now(), answer.question as Id);
        need(self.at(id).master.is_none())?;
        let it = self.edit(id);
        if let Content::Summary(summary) = answer.content {
            it.heard |= 1 << answer.nonce;
            if !setup.has(Part::Gap) {
                answer.content = Content::Summary(Summary { gap_ms: 0, ..summary });
            }
            if summary.is_new && !setup.has(Part::AllThreeNew) {
                it.recovery.hear(now, &Answer { nonce: FOREIGN_NONCE, ..Answer::clone(&answer) });
            }
        }
        it.recovery.hear(now, &answer);
        self.merge_page(setup, id);
        Some(())
    }

    pub(super) fn clear(&mut self, setup: &Setup, id: Id) -> Option<()> {
        let (now, heard) = (self.now(), self.at(id).heard);
        need(heard != 0)?;
        let message = match setup.has(Part::ClearOnlyWithoutDoubt) {
            true => self.edit(id).recovery.clear(now)?,
            false => Message::Clear((0..FOREIGN_NONCE).filter(|it| heard & 1 << it != 0).collect()),
        };
        self.apply(setup, id, Some(Change::Message(message)));
        Some(())
    }
}

/// Rule 4: merge. With one key, each page has one note, and each load can add a page.
impl World {
    pub(super) fn merge(&mut self, setup: &Setup, id: Id) -> Option<()> {
        let now = self.now();
        if self.at(id).recovery.has_all_notes() {
            if let Some(hold) = self.hold(id).filter(|it| !it.is_cooling)
                && self.at(id).recovery.lacks(KEY, &hold.real())
                && setup.has(Part::MissingHoldCools)
            {
                let cooling = SmallHold { is_cooling: true, ..hold };
                self.apply(setup, id, Some(Change::Hold(Some(cooling))));
            }
            self.edit(id).recovery.end_merge(now);
            return Some(());
        }
        let it = self.edit(id);
        if let Some(token) = it.recovery.begin_merge(now, true) {
            it.largest_token = it.largest_token.max(token as u8);
            if setup.has(Part::WithheldRepliesFail) {
                self.refuse_all(setup, |it| it.server == id && !it.is_stuck());
            }
        }
        match self.edit(id).recovery.turn_page(now) {
            Some(message) => self.apply(setup, id, Some(Change::Message(message))),
            None if setup.has(Part::OwnNotes) => self.merge_page(setup, id),
            None => drop(self.edit(id).recovery.take_note()),
        }
        Some(())
    }

    fn merge_page(&mut self, setup: &Setup, id: Id) {
        while let Some(note) = self.edit(id).recovery.take_note() {
            let old = self.hold(id);
            let new = match Merge::of(old.map(SmallHold::real).as_slice(), &note.hold) {
                Merge::Same(..) if !setup.has(Part::LaterEnd) => old,
                Merge::Contested(_) if !setup.has(Part::Contested) => old,
                Merge::Contested(mut hold) if !setup.has(Part::ContestedHasNoClient) => {
                    hold.owner = note.hold.owner;
                    Some(SmallHold::of(&hold))
                }
                Merge::Same(_, hold) | Merge::Beside(hold) | Merge::Contested(hold) => {
                    Some(SmallHold::of(&hold))
                }
            };
            if new != old {
                self.apply(setup, id, Some(Change::Hold(new)));
            }
            if setup.has(Part::MergedHoldStays) {
                self.keep_hold(id);
            }
        }
    }
}
