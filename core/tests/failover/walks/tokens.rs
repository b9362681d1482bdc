//! Whether tokens rise across failovers, even if the clocks of the servers differ.
//!
//! Only tokens that reach an owner count. A new token must be larger than each token of its key
//! that had reached an owner before the new token was issued. Tokens that are older than the
//! longest lease are exempt. A master may wait for the longest lease instead of hearing from a
//! server that knows those tokens, and then relies only on its clock.

use redis_lock_core::{Bytes, Millis, Token};
use std::collections::BTreeMap;

struct Issue {
    server: usize,
    ms: u64,
    key: Bytes,
    /// The token that the new one must exceed.
    floor: Option<Token>,
    is_told: bool,
}

pub struct Tokens {
    max_ttl: Millis,
    /// One token can be for several keys.
    issues: BTreeMap<Token, Vec<Issue>>,
    /// The number of tokens that owners have heard of, and that had to exceed another one.
    pub compared: u64,
    pub fallen: Option<String>,
}

impl Tokens {
    pub fn new(max_ttl: Millis) -> Self {
        Self { max_ttl, issues: BTreeMap::new(), compared: 0, fallen: None }
    }

    pub fn on_issue(&mut self, server: usize, ms: u64, key: &Bytes, token: Token) {
        let counts = |it: &Issue| it.is_told && it.key == *key && ms < it.ms + self.max_ttl.get();
        let largest = self.issues.iter().rfind(|(_, issues)| issues.iter().any(counts));
        let floor = largest.map(|(token, _)| *token);
        self.issues.entry(token).or_default().push(Issue {
            server,
            ms,
            key: key.clone(),
            floor,
            is_told: false,
        });
    }

    /// An owner hears of a token for this key from this server.
    pub fn tell(&mut self, server: usize, key: &[u8], token: Token) {
        // Two masters can issue the same token. Only one of them can confirm it, so the
        // issue of the replying server counts. Otherwise the latest one does.
        let issues = self.issues.get_mut(&token).into_iter().flatten();
        let of_key = issues.filter(|it| *it.key == *key);
        let Some(issue) = of_key.max_by_key(|it| (it.server == server, it.ms)) else { return };
        issue.is_told = true;
        self.compared += u64::from(issue.floor.is_some());
        if let Some(floor) = issue.floor.filter(|floor| token <= *floor) {
            self.fallen.get_or_insert(format!("{token:?} of {} ms follows {floor:?}", issue.ms));
        }
    }
}
