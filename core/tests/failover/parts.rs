//! Each part of the protocol is needed: without it a search finds two holders, and with it the same
//! search finds none. That also shows that the model can express these failures.

use crate::model::Bound::*;
use crate::model::Step::*;
use crate::model::{Bound, Kind, M, Part, R1, R2, Restart, Setup, Step, search};

/// Alice holds the lock, which R2 does not know yet.
pub const HELD: &[Step] = &[Request(M, Kind::New), Receive(R1), Confirm(0, R1)];
/// Alice holds the lock, and all servers know it.
const KNOWN: &[Step] = &[Request(M, Kind::New), Receive(R1), Receive(R2), Confirm(0, R1)];
/// Alice has released the lock and Bob has asked for it, which R2 does not know yet.
const OVERTAKEN: &[Step] = &[
    Request(M, Kind::New),
    Receive(R1),
    Receive(R2),
    Confirm(0, R1),
    Release(M, 0),
    Request(M, Kind::New),
];
/// Like `HELD`, but R2 has not received an earlier all-clear for R1 either.
const CLEARED: &[Step] = &[
    Ask(M),
    Receive(R1),
    Hear(R1),
    Clear(M),
    Receive(R1),
    Request(M, Kind::New),
    Receive(R1),
    Confirm(0, R1),
];
/// R1 runs the old release, and M is not in doubt.
const DOWNGRADED: &[Step] =
    &[Step::Restart(R1, Restart::OtherRelease, true), Join(R1), Ask(M), Receive(R2), Hear(R2)];
/// Alice's token is stuck on M. R2 has her hold, and has been promoted.
const STUCK: &[Step] = &[Request(M, Kind::New), Receive(R2), Stick(0), Promote(R2), Follow(R1, R2)];

/// Returns bounds for one promotion, one REPLICAOF, one question and one new owner, unless `more`
/// says otherwise.
pub fn failover(opening: &'static [Step], more: &[(Bound, u8)]) -> Setup {
    let mut bounds = vec![(Grants, 1), (Promotions, 1), (Moves, 1), (Asks, 1)];
    bounds.retain(|usual| more.iter().all(|it| it.0 != usual.0));
    bounds.extend(more);
    Setup { opening, bounds, ..Setup::default() }
}

fn one_master(opening: &'static [Step], more: &[(Bound, u8)]) -> Setup {
    failover(opening, &[&[(Promotions, 0), (Moves, 0)], more].concat())
}

fn assert_fails(name: &str, setup: &Setup) {
    let found = search(setup);
    let story = found.story.unwrap_or_else(|| panic!("nothing fails {name}"));
    println!("{name}: {} steps, {} states: {}.", story.len(), found.states, story.join("; "));
}

fn assert_needed(parts: &[Part], setup: Setup) {
    for part in parts {
        assert_fails(
            &format!("without {part:?}"),
            &Setup { without: Some(*part), ..setup.clone() },
        );
    }
    crate::searches::assert_safe(&setup);
}

#[test]
fn a_server_keeps_notes() {
    assert_needed(&[Part::Notes, Part::NotesInFile], failover(HELD, &[(Stops, 1)]));
}

#[test]
fn a_crash_leaves_a_gap() {
    assert_needed(&[Part::Gap, Part::OwnGap], failover(HELD, &[(Crashes, 1)]));
}

#[test]
fn a_file_does_not_survive_a_downgrade() {
    assert_needed(&[Part::SameFile], failover(DOWNGRADED, &[(Grants, 2), (Swaps, 1)]));
}

#[test]
fn two_new_servers_are_no_first_start() {
    assert_needed(&[Part::AllThreeNew], one_master(HELD, &[(LostDisks, 2)]));
}

/// The protocol cannot tell this from a first start.
#[test]
fn three_lost_disks_lead_to_two_holders() {
    assert_fails("with three lost disks", &one_master(HELD, &[(LostDisks, 3)]));
}

#[test]
fn each_join_and_each_promotion_begins_a_doubt() {
    assert_needed(
        &[Part::DoubtAtFullJoin],
        failover(&[Promote(R2)], &[(Grants, 2), (Promotions, 0), (Moves, 2)]),
    );
    assert_needed(&[Part::DoubtAtPartialJoinAndPromotion], failover(HELD, &[]));
}

#[test]
fn each_doubt_has_a_new_question() {
    let opening = &[Ask(M), Receive(R2), Promote(R2)];
    assert_needed(
        &[Part::NewQuestion],
        failover(opening, &[(Grants, 2), (Promotions, 0), (Moves, 2)]),
    );
}

#[test]
fn extend_waits_during_a_doubt() {
    assert_needed(&[Part::ExtendWaits], failover(HELD, &[(Renewals, 1)]));
}

#[test]
fn a_master_merges_its_own_notes() {
    assert_needed(&[Part::OwnNotes], failover(HELD, &[]));
}

#[test]
fn no_request_is_open_during_a_merge() {
    assert_needed(&[Part::WithheldRepliesFail, Part::NoRequestDuringMerge], failover(HELD, &[]));
}

#[test]
fn a_contested_key_has_no_holder() {
    assert_needed(&[Part::Contested], failover(HELD, &[(Renewals, 2)]));
}

#[test]
fn no_client_can_release_a_contested_key() {
    assert_needed(&[Part::ContestedHasNoClient], failover(HELD, &[(Grants, 2), (Ends, 1)]));
}

#[test]
fn the_later_end_counts() {
    assert_needed(&[Part::LaterEnd], failover(KNOWN, &[(Ticks, 2), (Renewals, 1)]));
}

#[test]
fn a_lost_reply_does_not_end_a_merged_hold() {
    let more = [(Promotions, 0), (Asks, 2), (Renewals, 1), (Ends, 1)];
    assert_needed(&[Part::MergedHoldStays], failover(STUCK, &more));
}

#[test]
fn a_master_in_doubt_sends_no_all_clear() {
    assert_needed(&[Part::ClearOnlyWithoutDoubt], failover(HELD, &[(Asks, 2), (Clears, 1)]));
}

#[test]
fn an_all_clear_is_for_one_state_of_one_replica() {
    assert_needed(&[Part::ClearOnlyIfNamed, Part::NewNonce], failover(CLEARED, &[]));
}

/// Without this part there is one holder, but Alice gets her token again after Bob had the lock.
#[test]
fn a_hold_that_the_notes_lack_cools() {
    let setup =
        Setup { has_tokens: true, ..failover(OVERTAKEN, &[(Grants, 0), (Renewals, 1), (Ends, 1)]) };
    assert_needed(&[Part::MissingHoldCools], setup);
}

#[test]
fn a_refusal_takes_back_only_what_no_owner_has_heard_of() {
    let setup = one_master(&[], &[(Grants, 2), (Renewals, 2), (Ends, 1)]);
    assert_needed(&[Part::EarlierLeaseStays, Part::ToldHoldStays], setup);
}
