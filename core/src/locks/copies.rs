//! Holds that come from a master or a file. They are added without a check that the lock is free.

use super::hold::{EndReason, Hold, Mode, Stage};
use super::store::Locks;
use super::table::KeyRef;
use super::token::Token;
use crate::output::{Effect, HoldChange, Outbox};
use crate::stats::recorder::HoldStart;

impl Locks {
    /// Stores a new or changed hold. Returns whether the hold is new.
    pub fn apply_grant(&mut self, mut at: KeyRef<'_>, hold: &Hold, out: &mut Outbox) -> bool {
        if at.lock.and_then(|id| self.get(id)).is_none() {
            at.lock = Some(self.table.add(at.key, self.spaces.for_loading(at.db)));
        }
        // A forgotten hold can be beside any other.
        if hold.mode() == Mode::EXCLUSIVE && !hold.is_forgotten() {
            self.end_all(&at, out, |other| other.owner != hold.owner);
        }
        let is_continued = |old: &Hold| {
            let are_live = old.stage() == Stage::Live && hold.stage() == Stage::Live;
            old.owner == hold.owner && (old.token == hold.token || are_live)
        };
        let known = self.holds(&at).iter().position(is_continued);
        if let Some(index) = known {
            let successor = self.inherit(&at, index, hold.clone(), &mut out.stats);
            self.change(&at, index, out, |old| *old = successor);
        } else {
            let lock = self.begin(&mut at, hold.clone(), HoldStart::Copy, out);
            out.emit(
                &at,
                Effect::Hold {
                    lock,
                    token: hold.token,
                    change: HoldChange::Granted { waited_us: None },
                },
            );
        }
        known.is_none()
    }

    pub fn apply_end(&mut self, mut at: KeyRef<'_>, token: Option<Token>, out: &mut Outbox) {
        self.end_all(&at, out, |hold| token.is_none_or(|token| token == hold.token));
        self.close(&mut at);
    }

    fn end_all(&mut self, at: &KeyRef<'_>, out: &mut Outbox, is_ended: impl Fn(&Hold) -> bool) {
        while let Some(index) = self.holds(at).iter().position(&is_ended) {
            self.end(at, index, EndReason::Released, out);
        }
    }
}
