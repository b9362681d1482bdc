//! LOCK.CHANGE.
//!
//! Each mode of a hold has its own token. A token therefore stands for the same mode on every
//! server, so notes and late requests cannot confuse two modes. A change is never taken back, not
//! even if its reply is refused or lost, because other owners may have joined the lock since.

use super::state::Engine;
use crate::failover::quarantine::Act;
use crate::locks::hold::{ClientId, Mode, Options};
use crate::locks::table::KeyRef;
use crate::locks::token::Token;
use crate::output::{Effect, HoldChange, Outcome, Reply};
use crate::refusal::{Refusal, Unconfirmed};
use crate::time::Now;

/// An owner changes the mode of its hold.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The connection that can wait for the reply, or `None` in a transaction or a script.
    pub client: Option<ClientId>,
    /// The key.
    pub at: KeyRef<'a>,
    /// The owner.
    pub owner: &'a [u8],
    /// The token of the hold before the change.
    pub token: Token,
    /// The new mode.
    pub mode: Mode,
}

impl Engine {
    pub(super) fn change(&mut self, now: Now, request: &Change<'_>) -> Outcome {
        self.check_can_wait(request.client)?;
        let mut at = request.at;
        self.settle(now, &mut at);
        let reply = self.try_change(now, &at, request);
        self.finish(now, std::slice::from_mut(&mut at), None);
        reply
    }

    fn try_change(&mut self, now: Now, at: &KeyRef<'_>, request: &Change<'_>) -> Outcome {
        let &Change { client, owner, token, mode, .. } = request;
        let find = |id| Some((id, self.locks.get(id)?.find_live(now.boot, owner)?));
        let stale = || Reply::Refused(Refusal::Stale(token));
        let Some((lock, index)) = at.lock.and_then(find) else {
            return self.deny(now, client, stale(), Unconfirmed::Mode);
        };
        let holds = self.locks.holds(at);
        let mut hold = holds[index].clone();
        let is_repeat = hold.mode() == mode && hold.token >= token;
        if !is_repeat && hold.token != token {
            return self.deny(now, client, stale(), Unconfirmed::Mode);
        }
        if holds.len() > usize::from(mode.holders()) {
            return Ok(Reply::Nil);
        }
        // A repeated request needs this check too, because another master may have let other owners
        // join.
        self.may(now, Act::Try)?;
        // Another master may have extended this hold under its earlier token. That lease is now a
        // cooling hold from a note, and the owner relies on the new mode until that lease ends.
        let own = holds.iter().filter(|it| it.owner == hold.owner);
        hold.until = own.map(|it| it.until).fold(hold.until, Ord::max);
        let client = self.confirming(client, now.boot.until(hold.locked_until()))?;
        self.check_replicas(client)?;
        // The owner knows of the hold, so a lost reply to ACQUIRE no longer ends the hold.
        let known = (lock, hold.token);
        let change = if is_repeat {
            // A replica reports its offset at once only if it receives a change.
            HoldChange::Extended { is_raised: false }
        } else {
            let clock = self.role.token_clock(now, &self.settings);
            let token = self.tokens.issue([at.key].into_iter(), clock, None);
            hold.token = token.ok_or(Refusal::NoTokens)?;
            hold.set_options(Options { mode, ..*hold.options() });
            HoldChange::NewMode
        };
        let token = hold.token;
        self.connections.undelivered.forget(known);
        self.locks.replace(at, index, hold, &mut self.out);
        self.out.emit(at, Effect::Hold { lock, token, change });
        Ok(self.confirm(now, client, Reply::Token(token), Unconfirmed::Mode))
    }
}
