//! Shared parts of the searches: their first steps, their limits, and their assertions.

use crate::failover::model::Bound::*;
use crate::failover::model::Step::*;
use crate::failover::model::{Bound, Id, Kind, M, Part, R1, R2, Setup, Step, Strict, search};

/// Alice holds the lock, which R2 does not know yet.
pub const HELD: &[Step] = &[Request(M, Kind::New), Receive(R1), Confirm(0, R1)];
/// Alice holds the lock, and all servers know it.
pub const KNOWN: &[Step] = &[Request(M, Kind::New), Receive(R1), Receive(R2), Confirm(0, R1)];
/// R2 has missed Alice's grant, and has been promoted.
pub const SPLIT: &[Step] = &[Request(M, Kind::New), Receive(R1), Confirm(0, R1), Promote(R2)];
/// Alice has had the lock. Bob holds it, which R2 does not know yet.
pub const TWO_GRANTS: &[Step] = &[
    Request(M, Kind::New),
    Receive(R1),
    Receive(R2),
    Confirm(0, R1),
    Release(M, 0),
    Receive(R1),
    Receive(R2),
    Request(M, Kind::New),
    Receive(R1),
    Confirm(0, R1),
];
/// R1 and R2 have begun a term without M.
pub const MOVED_ON: &[Step] =
    &[Promote(R2), Follow(R1, R2), Join(R1), Ask(R2), Receive(R1), Hear(R1), Clear(R2)];

/// Returns an opening in which Alice extends her lease after this server has saved its data. R2 is
/// still at the offset of the file.
pub fn extended_after_save(id: Id) -> Vec<Step> {
    [KNOWN, &[Save(id), Tick, Request(M, Kind::Extend), Receive(R1), Confirm(0, R1)]].concat()
}

/// Like `extended_after_save`, but Alice releases the lock, and Bob gets it.
pub fn passed_on_after_save(id: Id) -> Vec<Step> {
    let release = [Save(id), Tick, Release(M, 0), Receive(R1)];
    [KNOWN, &release, &[Request(M, Kind::New), Receive(R1), Confirm(0, R1)]].concat()
}

/// Returns bounds for one promotion, one REPLICAOF, one question and one new owner, unless `more`
/// says otherwise.
pub fn failover(opening: &[Step], more: &[(Bound, u8)]) -> Setup {
    let mut bounds = vec![(Grants, 1), (Promotions, 1), (Moves, 1), (Asks, 1)];
    bounds.retain(|usual| more.iter().all(|it| it.0 != usual.0));
    bounds.extend(more);
    Setup { opening: opening.to_vec(), bounds, ..Setup::default() }
}

/// Returns the bounds of `failover`, but allows no promotion and no REPLICAOF after the opening.
pub fn one_master(opening: &[Step], more: &[(Bound, u8)]) -> Setup {
    failover(opening, &[&[(Promotions, 0), (Moves, 0)], more].concat())
}

pub fn with_tokens(setup: Setup) -> Setup {
    Setup { has_tokens: true, ..setup }
}

pub fn unstamped(setup: Setup) -> Setup {
    Setup { is_unstamped: true, ..setup }
}

/// Also checks that a holder keeps its lock, and that a released lock stays free.
pub fn strict(setup: Setup) -> Setup {
    Setup { strict: Strict::Always, withholds_releases: true, ..with_tokens(setup) }
}

/// Like `strict`, but only until a merge. A server merges if it is promoted between a load and its
/// all-clear. A released lock can then return, and a holder can lose its lock.
pub fn strict_until_a_merge(setup: Setup) -> Setup {
    Setup { strict: Strict::UntilMerge, ..strict(setup) }
}

pub fn assert_safe(setup: &Setup) {
    let outcome = search(setup);
    if let Some(failure) = outcome.failure {
        panic!("{} with {setup:?}:\n{}", failure.harm, failure.story.join("\n"));
    }
    println!("safe: {} states with {:?}", outcome.states, setup.bounds);
}

pub fn assert_fails(name: &str, setup: &Setup) {
    let outcome = search(setup);
    let states = outcome.states;
    let failure = outcome.failure.unwrap_or_else(|| panic!("nothing fails {name}"));
    let steps = failure.story.len();
    let story = failure.story.join("; ");
    println!("{name}: {} after {steps} steps, {states} states: {story}.", failure.harm);
}

/// Asserts that a search is safe, and that it fails when any one of these parts is dropped. This
/// also shows that the model can express these failures.
pub fn assert_needed(parts: &[Part], setup: Setup) {
    assert_safe(&setup);
    for part in parts {
        let without = Setup { without: Some(*part), ..setup.clone() };
        assert_fails(&format!("without {part:?}"), &without);
    }
}
