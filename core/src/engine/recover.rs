//! Carries out the decisions of [`Recovery`]: takes notes, asks and answers, and merges notes.

use super::state::Engine;
use crate::event::Recover;
use crate::failover::merge::Merge;
use crate::failover::recovery::{Recovery, longest_lease};
use crate::formats::talk::Message;
use crate::locks::hold::Hold;
use crate::locks::table::KeyRef;
use crate::output::{Effect, EndReason};
use crate::time::{BootTime, Now};

/// The maximum number of slots of the lock table that one step compares with notes.
const MAX_COMPARED: u32 = 4_096;

impl Engine {
    pub(super) fn recover(&mut self, now: Now, event: Recover<'_>) {
        let (role, longest) = (&mut self.role, longest_lease(self.settings.max_ttl));
        match event {
            Recover::Reset(nonce) => {
                (role.recovery, role.pace) = (Recovery::new(nonce), Default::default())
            }
            Recover::Start { memory, is_new, nonce } => {
                let recalled = memory.and_then(|it| Recovery::after_shutdown(now.boot, nonce, it));
                let crashed = || Recovery::after_crash(now.boot, nonce, longest, is_new);
                role.recovery = recalled.unwrap_or_else(crashed);
            }
            _ if !self.settings.confirm_grants => {}
            Recover::FilesLoaded if self.tokens.stored().largest > 0 => role.recovery.find_token(),
            Recover::FilesLoaded => {}
            Recover::Keep(nonce) => {
                let token = self.tokens.stored().largest;
                role.recovery.keep(now.boot, (nonce, token), self.locks.all_holds());
            }
            Recover::Message(_) if role.is_master => {}
            Recover::Message(message) => {
                let answer = role.recovery.receive(now.boot, message);
                self.out.effects.extend(answer.map(|it| Effect::Answer(it.encode().into())));
            }
            _ if !role.is_master => {}
            Recover::ReplicaOnline => self.doubt(now),
            Recover::Answer(answer) => role.recovery.hear(now.boot, answer),
            Recover::Talk(question) => self.talk(now, question),
            Recover::Merge(at) => {
                if let Some((mut at, note)) = at.zip(role.recovery.take_note()) {
                    self.merge(now, &mut at, &note.hold);
                }
            }
        }
    }

    pub(super) fn doubt(&mut self, now: Now) {
        if self.settings.confirm_grants {
            if self.role.recovery.doubt_until() <= now.boot {
                self.role.pace.since = now.boot;
            }
            self.role.recovery.doubt(now.boot, longest_lease(self.settings.max_ttl));
            self.role.pace.restart();
        }
    }

    fn talk(&mut self, now: Now, question: u128) {
        if self.role.recovery.has_notes(now.boot) && self.role.recovery.has_all_notes() {
            self.cool_missing(now);
        }
        let may_fetch = self.role.pace.may_fetch(now.boot, &self.role.recovery);
        if let Some(token) = self.role.recovery.begin_merge(now.boot, may_fetch) {
            // A request that waits may contradict a note, or have too small a token.
            self.refuse_withheld(|_| true);
            self.tokens.pass(token);
            self.compared = 0;
        }
        let (recovery, pace) = (&mut self.role.recovery, &mut self.role.pace);
        let clear = recovery.clear(now.boot);
        let tell = recovery.turn_page(now.boot).inspect(|_| pace.note_progress(now.boot));
        let is_due = pace.is_question_due(now.boot, recovery);
        let ask = is_due.then(|| recovery.ask(question)).flatten();
        ask.iter().for_each(|_| pace.note_question(now.boot));
        let effect = |message: Message| Effect::Message(message.encode().into());
        self.out.effects.extend([clear, tell, ask].into_iter().flatten().map(effect));
    }

    fn merge(&mut self, now: Now, at: &mut KeyRef<'_>, note: &Hold) {
        self.settle(now, at);
        let token = note.token;
        let lock = match Merge::of(self.locks.holds(at), note) {
            Merge::Same(index, hold) => self.locks.replace(at, index, hold),
            Merge::Beside(hold) => Some(self.locks.begin(at, hold)),
            Merge::Contested(hold) => {
                for index in (0..self.locks.holds(at).len()).rev() {
                    self.locks.end(at, index, EndReason::Doubtful, &mut self.out);
                }
                Some(self.locks.begin(at, hold))
            }
        };
        lock.into_iter().for_each(|lock| self.out.emit(at, Effect::Merged { lock, token }));
        at.lock.into_iter().for_each(|lock| self.connections.undelivered.forget((lock, token)));
        self.queues.note_change(at);
    }

    /// Cools the holds that the notes lack in the next part of the table. Then ends the merge.
    fn cool_missing(&mut self, now: Now) {
        let end = self.locks.table().slots().min(self.compared.saturating_add(MAX_COMPARED));
        let is_missing = |recovery: &Recovery, key: &[u8], hold: &Hold| {
            hold.is_live(now.boot) && recovery.lacks(key, hold)
        };
        for slot in std::mem::replace(&mut self.compared, end)..end {
            let Some((id, lock)) = self.locks.table().at(slot) else { continue };
            if lock.holds.iter().any(|hold| is_missing(&self.role.recovery, &lock.key, hold)) {
                self.visit(now, id, |engine, at| {
                    for index in 0..engine.locks.holds(at).len() {
                        let hold = &engine.locks.holds(at)[index];
                        if is_missing(&engine.role.recovery, at.key, hold) {
                            let until = hold.locked_until();
                            engine.locks.cool(
                                at,
                                index,
                                until,
                                EndReason::Doubtful,
                                &mut engine.out,
                            );
                        }
                    }
                });
            }
        }
        if end == self.locks.table().slots() {
            self.role.recovery.end_merge(now.boot);
        }
    }

    /// Returns the notes, the gap and the doubt.
    pub fn recovery(&self) -> &Recovery {
        &self.role.recovery
    }

    /// Returns whether [`Recover::Talk`] may have something to do.
    pub fn has_to_talk(&self, now: BootTime) -> bool {
        let (recovery, pace) = (&self.role.recovery, &self.role.pace);
        // The replicas of a retired master may run without the module, and notes would become keys.
        let has_retired = self.settings.retire && self.locks() == 0;
        self.settings.confirm_grants
            && self.role.is_master
            && !has_retired
            && (recovery.is_busy(now) || pace.is_question_due(now, recovery))
    }
}
