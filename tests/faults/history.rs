//! Checks the grants that clients received against the guarantees of the module.

use crate::support::grant::Grant;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// A rule that all grants of the same lock must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Two owners of a lock never get the same token.
    UniqueTokens,
    /// Once a client has received a token, later requests for the same lock get larger tokens.
    RisingTokens,
    /// Two clients can never rely on the same lock at the same time.
    OneHolder,
    /// A server never ends a hold before its lease has expired.
    NeverEarly,
    /// A write with LOCK.GUARD is never lost, and never overwritten by a write with an older token.
    GuardedWrites,
}

impl Rule {
    pub const ALL: [Self; 5] = [
        Self::UniqueTokens,
        Self::RisingTokens,
        Self::OneHolder,
        Self::NeverEarly,
        Self::GuardedWrites,
    ];

    /// The rules that hold even if a failover loses holds.
    pub const OF_FAILOVERS: [Self; 3] = [Self::UniqueTokens, Self::RisingTokens, Self::OneHolder];

    /// Returns a description of each violation.
    pub fn violations(self, grants: &[Grant]) -> Vec<String> {
        let mut keys: BTreeMap<u32, Vec<&Grant>> = BTreeMap::new();
        for grant in grants {
            keys.entry(grant.key).or_default().push(grant);
        }
        let check = match self {
            Self::UniqueTokens => unique_tokens,
            Self::RisingTokens => rising_tokens,
            Self::OneHolder => one_holder,
            Self::NeverEarly => never_early,
            Self::GuardedWrites => guarded_writes,
        };
        keys.into_values().flat_map(check).map(|text| format!("{self:?}: {text}")).collect()
    }
}

fn unique_tokens(grants: Vec<&Grant>) -> Vec<String> {
    let mut owners = HashMap::new();
    let mut found = Vec::new();
    for grant in grants {
        let first = *owners.entry(grant.token).or_insert(grant.owner);
        if first != grant.owner {
            found.push(format!("owner {first} has the token of {grant:?}"));
        }
    }
    found
}

fn rising_tokens(mut grants: Vec<&Grant>) -> Vec<String> {
    let mut replied = grants.clone();
    replied.sort_by_key(|grant| Reverse(grant.replied));
    grants.sort_by_key(|grant| grant.asked);
    let mut largest: Option<&Grant> = None;
    let mut found = Vec::new();
    for grant in grants {
        while let Some(earlier) = replied.pop_if(|it| it.replied < grant.asked) {
            if largest.is_none_or(|it| it.token < earlier.token) {
                largest = Some(earlier);
            }
        }
        if let Some(earlier) = largest.filter(|it| it.token >= grant.token) {
            found.push(format!("{earlier:?} came before {grant:?}"));
        }
    }
    found
}

fn one_holder(mut grants: Vec<&Grant>) -> Vec<String> {
    grants.sort_by_key(|grant| grant.replied);
    let end = |it: &Grant| it.until.min(it.released.unwrap_or(Duration::MAX));
    let mut latest: Option<&Grant> = None;
    let mut found = Vec::new();
    for grant in grants {
        let reliable = grant.replied < end(grant);
        if let Some(other) = latest.filter(|it| reliable && grant.replied < end(it)) {
            found.push(format!("{other:?} and {grant:?}"));
        }
        if latest.is_none_or(|it| end(it) < end(grant)) {
            latest = Some(grant);
        }
    }
    found
}

fn never_early(grants: Vec<&Grant>) -> Vec<String> {
    let early = grants.into_iter().filter(|it| it.lost.is_some_and(|lost| lost < it.until));
    early.map(|grant| format!("{grant:?}")).collect()
}

fn guarded_writes(grants: Vec<&Grant>) -> Vec<String> {
    let mut writes: Vec<_> = grants.iter().filter_map(|it| Some((it.written?, it.token))).collect();
    writes.sort_by_key(|write| Reverse(write.0));
    let mut reads: Vec<_> = grants.iter().filter_map(|it| Some((it.read?, it))).collect();
    reads.sort_by_key(|((asked, _), _)| *asked);
    let mut latest = 0;
    let mut found = Vec::new();
    for ((asked, value), grant) in reads {
        while let Some((_, token)) = writes.pop_if(|write| write.0 < asked) {
            latest = latest.max(token);
        }
        if value < latest {
            found.push(format!("token {latest} was written before {grant:?}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a list of grants from the owner, the token, and the first and last millisecond of
    /// each hold.
    fn history(holds: &[(u64, i64, u64, u64)]) -> Vec<Grant> {
        let at = Duration::from_millis;
        let grant = |&(owner, token, first, last)| Grant {
            key: 1,
            owner,
            token,
            asked: at(first),
            replied: at(first + 1),
            until: at(last),
            lost: None,
            released: None,
            server: 1,
            read: None,
            written: None,
        };
        holds.iter().map(grant).collect()
    }

    fn broken(grants: &[Grant]) -> Vec<Rule> {
        Rule::ALL.into_iter().filter(|rule| !rule.violations(grants).is_empty()).collect()
    }

    #[test]
    fn a_correct_history_is_accepted() {
        assert_eq!(broken(&history(&[(1, 5, 0, 10), (2, 6, 10, 20), (3, 9, 20, 25)])), []);
    }

    #[test]
    fn equal_tokens_are_found() {
        let grants = history(&[(1, 5, 0, 10), (2, 5, 0, 1)]);
        assert_eq!(broken(&grants), [Rule::UniqueTokens]);
    }

    #[test]
    fn a_token_that_falls_is_found_unless_the_requests_overlap() {
        assert_eq!(broken(&history(&[(1, 6, 0, 1), (2, 5, 2, 3)])), [Rule::RisingTokens]);
        assert_eq!(broken(&history(&[(1, 6, 0, 1), (2, 5, 1, 3)])), []);
        // A late reply with token 7 must not hide that token 5 was granted after token 6.
        let mut grants = history(&[(2, 5, 2, 3), (3, 7, 0, 1), (1, 6, 0, 1)]);
        grants[1].replied += Duration::from_millis(90);
        assert_eq!(broken(&grants), [Rule::RisingTokens]);
    }

    #[test]
    fn two_holders_at_once_are_found() {
        assert_eq!(broken(&history(&[(1, 5, 0, 10), (2, 6, 5, 20)])), [Rule::OneHolder]);
        // The first hold overlaps with two later holds, so the rule must report two violations.
        let grants = history(&[(1, 5, 0, 99), (2, 6, 5, 7), (3, 7, 20, 25)]);
        assert_eq!(Rule::OneHolder.violations(&grants).len(), 2);
    }

    #[test]
    fn a_client_that_has_sent_its_release_is_no_holder() {
        let mut grants = history(&[(1, 5, 0, 10), (2, 6, 5, 20)]);
        grants[0].released = Some(grants[1].asked);
        assert_eq!(broken(&grants), []);
    }

    #[test]
    fn a_hold_that_ends_early_is_found() {
        let mut grants = history(&[(1, 5, 0, 10)]);
        grants[0].lost = Some(grants[0].until);
        assert_eq!(broken(&grants), []);
        grants[0].lost = Some(grants[0].replied);
        assert_eq!(broken(&grants), [Rule::NeverEarly]);
    }

    #[test]
    fn a_guarded_write_that_is_lost_is_found() {
        let mut grants = history(&[(1, 5, 0, 10), (2, 6, 10, 20)]);
        grants[0].written = Some(grants[0].replied);
        grants[1].read = Some((grants[1].replied, 5));
        assert_eq!(broken(&grants), []);
        grants[1].read = Some((grants[1].replied, 4));
        assert_eq!(broken(&grants), [Rule::GuardedWrites]);
    }
}
