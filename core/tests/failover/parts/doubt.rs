//! Rules 4 and 7: the doubt, and the all-clear.

use crate::failover::model::Bound::*;
use crate::failover::model::Step::*;
use crate::failover::model::{M, Part, R1, R2};
use crate::failover::page::assert_quoted;
use crate::failover::setups::*;

#[test]
fn a_full_join_begins_a_doubt() {
    let setup = failover(&[Promote(R2)], &[(Grants, 2), (Promotions, 0), (Moves, 2)]);
    assert_safe(&setup);
    assert_quoted(Part::DoubtAtFullJoin, setup);
}

#[test]
fn a_partial_join_and_a_promotion_begin_a_doubt() {
    assert_needed(&[Part::DoubtAtPartialJoinAndPromotion], failover(HELD, &[]));
}

#[test]
fn each_doubt_has_a_new_question() {
    let opening = [Ask(M), Receive(R2), Promote(R2)];
    let setup = failover(&opening, &[(Grants, 2), (Promotions, 0), (Moves, 2)]);
    assert_needed(&[Part::NewQuestion], setup);
}

#[test]
fn a_master_in_doubt_sends_no_all_clear() {
    let setup = failover(SPLIT, &[(Promotions, 0), (Asks, 2), (Clears, 1)]);
    assert_safe(&setup);
    assert_quoted(Part::ClearOnlyWithoutDoubt, setup);
}

/// R2 has received neither an all-clear for R1 nor Alice's grant.
#[test]
fn an_all_clear_is_for_one_state_of_one_replica() {
    let opening = [&[Ask(M), Receive(R1), Hear(R1), Clear(M), Receive(R1)], HELD].concat();
    assert_needed(&[Part::ClearOnlyIfNamed, Part::NewNonce], failover(&opening, &[]));
}
