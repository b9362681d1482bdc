//! Searches in which the first promotion can come at any time. `searches` has the same ones with
//! that promotion in their opening, which makes them much smaller.

use crate::failover::model::Bound::*;
use crate::failover::model::Setup;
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
