//! Passes a request to the rules of its command.

use super::Naive;
use crate::support::request::{Action, Request};
use redis_lock_core::{Mode, Refusal, Reply, Token, Tokens, Wait};

impl Naive {
    /// Returns the expected reply. `deadlock` is the engine's refusal if it has found a deadlock.
    pub fn request(&mut self, request: &Request, deadlock: Option<Refusal>) -> Reply {
        self.confirms = request.client.filter(|_| self.settings.confirm_grants);
        if self.settings.confirm_grants && request.client.is_none() && !request.is_release() {
            return Reply::Refused(Refusal::CannotWait);
        }
        let mut keys = Vec::new();
        for key in request.full_keys() {
            // A key that the request names twice counts once.
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let owner = &request.owner;
        match request.action {
            Action::Acquire { spec, raise, wait } => {
                let is_next = request.notify.as_ref().is_some_and(|it| it.ends_with(b"+next"));
                self.only_continues = is_next && matches!(wait, Wait::Block(..));
                let is_exclusive = spec.options.mode == Mode::EXCLUSIVE;
                let raise = raise.filter(|token| is_exclusive && self.ahead_ms(*token) <= 10_000);
                self.acquire(&keys, owner, spec, raise, wait, deadlock)
            }
            Action::Release { token, cancel } => self.release(&keys, owner, token, cancel),
            Action::Extend { raise: Some(token), .. } if self.ahead_ms(token) > 3_600_000 => {
                Reply::Refused(Refusal::RaiseTooFar(Tokens::max_raise(self.wall)))
            }
            Action::Extend { raise: Some(token), ttl, .. } => {
                self.raise(&keys[0], owner, ttl, token)
            }
            Action::Extend { raise: None, ttl, token, is_exact } => {
                self.extend(&keys, owner, ttl, token, is_exact)
            }
            Action::Change { token, mode } => self.change_mode(&keys[0], owner, token, mode),
        }
    }

    /// Returns how far the timestamp of a token is ahead of the clock.
    fn ahead_ms(&self, token: Token) -> u64 {
        token.issued_at().as_unix_ms().saturating_sub(self.wall.as_unix_ms())
    }
}
