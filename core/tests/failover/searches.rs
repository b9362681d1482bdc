//! With all parts of the protocol, no sequence within these bounds leads to two holders.

use crate::model::Bound::*;
use crate::model::{R1, R2, Setup, search};
use crate::parts::{HELD, failover};

pub fn assert_safe(setup: &Setup) {
    let found = search(setup);
    println!("safe: {} states with {:?}", found.states, setup.bounds);
    let story = found.story.unwrap_or_default();
    assert!(story.is_empty(), "{setup:?} fails:\n{}", story.join("\n"));
}

#[test]
fn replicas_of_the_old_release() {
    for old in [&[R1][..], &[R2], &[R1, R2]] {
        assert_safe(&Setup { old, ..failover(HELD, &[(Clears, 1), (Crashes, 1)]) });
    }
}

#[test]
fn a_first_start() {
    let setup = failover(&[], &[(Grants, 2), (Asks, 2)]);
    assert_safe(&Setup { is_first_start: true, ..setup });
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn two_failovers() {
    assert_safe(&failover(HELD, &[(Promotions, 2), (Moves, 2), (Asks, 2)]));
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn late_joins_and_lost_links() {
    assert_safe(&failover(&[], &[(Grants, 2), (Moves, 2), (Delays, 1), (Cuts, 1)]));
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn an_all_clear_and_a_crash() {
    assert_safe(&failover(HELD, &[(Asks, 2), (Clears, 1), (Crashes, 1)]));
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn two_crashes() {
    assert_safe(&failover(HELD, &[(Crashes, 2)]));
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn a_clean_restart_and_a_lost_disk() {
    assert_safe(&failover(HELD, &[(Stops, 1), (LostDisks, 1)]));
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn a_crash_while_time_passes() {
    assert_safe(&failover(HELD, &[(Ticks, 2), (Crashes, 1)]));
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn renewals_refusals_and_releases() {
    assert_safe(&Setup { has_tokens: true, ..failover(HELD, &[(Renewals, 1), (Ends, 1)]) });
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn an_upgrade_and_a_downgrade() {
    assert_safe(&Setup { old: &[R2], ..failover(HELD, &[(Swaps, 2)]) });
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn a_replica_that_returns() {
    assert_safe(&failover(&[], &[(Grants, 2), (Moves, 2), (Asks, 2)]));
}
