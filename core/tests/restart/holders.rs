//! Derives each owner's lease from its requests and their replies alone.

use crate::support::request::{Action, Name, Request, Target};
use crate::support::server::Key;
use redis_lock_core::{Mode, Now, Refusal, Reply, Token};
use std::collections::BTreeMap;

/// An owner works until its lease ends or it releases the lock, even if it has heard of a loss.
#[derive(Clone, Copy, Debug)]
pub struct Holder {
    pub token: Token,
    /// The end of the lease on the wall clock, which outlasts a reboot.
    until_ms: u64,
    mode: Mode,
}

#[derive(Debug, Default)]
pub struct Holders(pub BTreeMap<(Key, Name), Holder>);

impl Holders {
    /// Applies the reply to a request. `None` means that the server has crashed before its reply.
    pub fn hear(&mut self, now: Now, request: &Request, reply: Option<&Reply>) {
        let now_ms = now.wall.as_unix_ms();
        let reliance = request.reliance();
        let is_positive = matches!(reply, Some(Reply::Token(_) | Reply::Yes));
        let may_have_run = is_positive
            || request.is_release()
            || matches!(reply, None | Some(Reply::Refused(Refusal::Unstored)));
        for key in request.full_keys() {
            let name = (key, request.owner.clone());
            if let (Action::Acquire { spec, .. }, Some(&Reply::Token(token))) =
                (request.action, reply)
            {
                let mode = spec.options.mode;
                let earlier = self.0.get(&name).filter(|it| it.mode == mode);
                let until_ms = earlier.map_or(0, |it| it.until_ms);
                self.0.insert(name.clone(), Holder { token, until_ms, mode });
            }
            let Some(holder) = self.0.get_mut(&name).filter(|_| may_have_run) else { continue };
            let limit_ms = reliance.limit.map_or(u64::MAX, |limit| now_ms + limit.get());
            holder.until_ms = holder.until_ms.min(limit_ms);
            holder.mode = holder.mode.max(reliance.strictest);
            if is_positive {
                holder.until_ms =
                    holder.until_ms.max(reliance.ttl.map_or(0, |it| now_ms + it.get()));
                holder.mode = reliance.mode.unwrap_or(holder.mode);
            }
            if let Some(&Reply::Token(token)) = reply {
                holder.token = token;
            }
        }
        self.0.retain(|_, holder| now_ms < holder.until_ms);
    }

    /// Returns whether a key has more holders than one of them allows.
    pub fn has_second_holder(&self, now: Now) -> bool {
        let working = self.0.iter().filter(|(_, it)| now.wall.as_unix_ms() < it.until_ms);
        let working = Vec::from_iter(working.map(|((key, _), holder)| (key, holder.mode)));
        let is_crowded = |of_key: &[(&Key, Mode)]| {
            of_key.iter().any(|(_, mode)| usize::from(mode.holders()) < of_key.len())
        };
        working.chunk_by(|a, b| a.0 == b.0).any(is_crowded)
    }

    pub fn targets(&self) -> Vec<Target> {
        let target = |(((db, key), owner), holder): (&(Key, Name), &Holder)| Target {
            db: *db,
            keys: vec![key[..].into()],
            owner: owner.clone(),
            token: Some(holder.token),
        };
        self.0.iter().map(target).collect()
    }

    /// The user has ordered the locks of these keys to be freed.
    pub fn free(&mut self, is_freed: impl Fn(&Key) -> bool) {
        self.0.retain(|(key, _), _| !is_freed(key));
    }

    pub fn swap_databases(&mut self) {
        let holders = std::mem::take(&mut self.0).into_iter();
        self.0 = holders.map(|(((db, key), owner), it)| (((1 - db, key), owner), it)).collect();
    }
}
