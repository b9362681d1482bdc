//! Holds whose token, or whose new lease, has not reached the owner yet.
//!
//! If no connection is left that can tell the owner, the hold is *abandoned*. The engine then takes
//! the grant back, in the next command on the key or in the background. Otherwise the lock would stay
//! unused for a whole lease. The engine must never take back what an owner may know, because that
//! owner would work without the lock.

use crate::locks::hold::{ClientId, Prior};
use crate::locks::table::{KeyRef, LockId};
use crate::locks::token::Token;
use smallvec::SmallVec;
use std::collections::btree_map::{BTreeMap, Entry};

pub(crate) type HoldId = (LockId, Token);
/// The holds of one request.
pub(crate) type HoldIds = SmallVec<HoldId, 1>;

/// Returns the holds of a grant.
pub(crate) fn hold_ids(keys: &[KeyRef<'_>], token: Token) -> HoldIds {
    keys.iter().filter_map(|at| Some((at.lock?, token))).collect()
}

#[derive(Debug, Default)]
pub(crate) struct Undelivered {
    /// The connections that can still tell the owner, and what the owner had before the first of
    /// their requests.
    expected: BTreeMap<HoldId, (SmallVec<ClientId, 2>, Prior)>,
    /// The holds to take back. They wait here, because a connection can close while the server
    /// accepts no writes.
    abandoned: BTreeMap<LockId, Vec<(Token, Prior)>>,
}

impl Undelivered {
    pub fn expect(&mut self, client: ClientId, hold: HoldId, before: Prior) {
        self.expected.entry(hold).or_insert((SmallVec::new(), before)).0.push(client);
    }

    /// Records that a connection has not received the token of a grant yet. Returns the holds.
    pub fn expect_grant(
        &mut self,
        client: ClientId,
        keys: &[KeyRef<'_>],
        token: Token,
        before: Prior,
    ) -> HoldIds {
        let holds = hold_ids(keys, token);
        for hold in &holds {
            self.expect(client, *hold, before);
        }
        holds
    }

    /// Records that the owner knows of a hold, so that nothing is taken back.
    pub fn forget(&mut self, hold: HoldId) {
        if !self.expected.is_empty() {
            self.expected.remove(&hold);
        }
    }

    /// Records that a connection has told the owner, or that it never will.
    pub fn end(&mut self, client: ClientId, holds: &[HoldId], has_told: bool) {
        for hold in holds {
            let Entry::Occupied(mut entry) = self.expected.entry(*hold) else { continue };
            let (clients, before) = entry.get_mut();
            if !clients.contains(&client) {
                continue;
            }
            if !has_told {
                clients.retain(|it| *it != client);
                if !clients.is_empty() {
                    continue;
                }
                self.abandoned.entry(hold.0).or_default().push((hold.1, *before));
            }
            entry.remove();
        }
    }

    /// Records that no connection will tell the owner of a hold.
    pub fn abandon(&mut self, (lock, token): HoldId, before: Prior) {
        self.abandoned.entry(lock).or_default().push((token, before));
    }

    /// Returns a lock that has abandoned holds.
    pub fn next_abandoned(&self) -> Option<LockId> {
        self.abandoned.first_key_value().map(|it| *it.0)
    }

    /// Returns the abandoned holds of a lock, which the caller must take back.
    pub fn take_abandoned(&mut self, lock: LockId) -> Option<Vec<(Token, Prior)>> {
        if self.abandoned.is_empty() { None } else { self.abandoned.remove(&lock) }
    }
}
