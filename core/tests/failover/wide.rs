//! Searches in which a promotion, a restart or a grant can come at any time. `searches` has the same
//! ones with that step in their opening, which makes them much smaller.

use crate::failover::model::Bound::*;
use crate::failover::model::Step::*;
use crate::failover::model::{M, R1, R2, Setup};
use crate::failover::setups::*;

#[test]
#[ignore = "too slow for make test-model: make test-release runs it"]
fn wide_two_failovers() {
    assert_safe(&failover(HELD, &[(Promotions, 2), (Moves, 2), (Asks, 2)]));
}

#[test]
#[ignore = "too slow for make test-model: make test-release runs it"]
fn wide_a_replica_that_returns() {
    assert_safe(&failover(&[], &[(Grants, 2), (Moves, 2), (Asks, 2)]));
}

#[test]
#[ignore = "too slow for make test-model: make test-release runs it"]
fn wide_renewals_refusals_and_releases() {
    for withholds_releases in [false, true] {
        let setup = with_tokens(failover(HELD, &[(Renewals, 1), (Ends, 1)]));
        assert_safe(&Setup { withholds_releases, ..setup });
    }
}

#[test]
#[ignore = "too slow for make test-model: make test-release runs it"]
fn wide_restarts_from_an_old_file() {
    for id in [M, R1, R2] {
        for opening in [extended_after_save(id), passed_on_after_save(id)] {
            for restart in [Stops, Crashes] {
                let setup = failover(&[&opening[..], &[Tick]].concat(), &[(restart, 1)]);
                assert_safe(&Setup { has_rdb: true, ..with_tokens(setup) });
            }
        }
    }
}

#[test]
#[ignore = "too slow for make test-model: make test-release runs it"]
fn wide_a_save_at_any_time() {
    for restart in [Stops, Crashes] {
        let setup =
            one_master(KNOWN, &[(Grants, 0), (Saves, 1), (Ticks, 1), (Renewals, 1), (restart, 1)]);
        assert_safe(&Setup { has_rdb: true, ..strict_until_a_merge(setup) });
    }
}

#[test]
#[ignore = "too slow for make test-model: make test-release runs it"]
fn wide_two_breaks() {
    let opening = [HELD, &[Break(M), Receive(R1)]].concat();
    assert_safe(&failover(&opening, &[(Grants, 2), (Breaks, 1)]));
}
