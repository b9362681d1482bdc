//! Rule 1: which replies wait, and what a refusal takes back.

use crate::failover::model::Bound::*;
use crate::failover::model::Step::*;
use crate::failover::model::{Part, R1, R2, Setup};
use crate::failover::page::assert_quoted;
use crate::failover::setups::*;

#[test]
fn a_grant_waits_for_a_replica() {
    let setup = failover(&[], &[(Grants, 2)]);
    assert_safe(&setup);
    assert_quoted(Part::GrantWaits, setup);
}

#[test]
fn extend_waits_during_a_doubt() {
    assert_needed(&[Part::ExtendWaits], failover(HELD, &[(Renewals, 1)]));
}

#[test]
fn a_refusal_takes_back_only_what_no_owner_has_heard_of() {
    let setup = one_master(&[], &[(Grants, 2), (Renewals, 2), (Ends, 1), (Asks, 0)]);
    assert_needed(&[Part::EarlierLeaseStays, Part::ToldHoldStays], setup);
}

#[test]
fn an_owner_hears_of_no_loss_that_notes_undo() {
    let setup = strict_until_a_merge(failover(HELD, &[(Grants, 0), (Denials, 1)]));
    assert_needed(&[Part::DenialWaits, Part::WithheldDenialsFail], setup);
}

#[test]
fn a_released_lock_stays_free() {
    let setup = strict_until_a_merge(failover(KNOWN, &[(Grants, 0), (Ends, 1), (Renewals, 1)]));
    assert_needed(&[Part::ReleaseWaits], setup);
}

#[test]
fn a_withheld_release_applies_to_notes() {
    let setup = strict_until_a_merge(failover(HELD, &[(Grants, 0), (Ends, 1)]));
    assert_needed(&[Part::ReleaseAppliesToNotes], setup);
}

/// Alice releases on the new master, and gets her token again on the old one.
#[test]
fn a_master_forgets_a_release_with_its_reply() {
    let opening = [KNOWN, &[Promote(R2)]].concat();
    let setup = failover(&opening, &[(Promotions, 0), (Ends, 1), (Renewals, 1)]);
    assert_needed(&[Part::NoMemoryOfRelease], Setup { withholds_releases: true, ..setup });
}

/// R2 takes over a copy and its stamp, but skips Alice's note, so the two copies differ. M still
/// has Alice's hold.
#[test]
fn a_skipped_note_hides_no_later_lease() {
    let skip = [Release(R2, 0), Follow(R1, R2), Join(R1), Ask(R2), Receive(R1), Hear(R1)];
    let setup = failover(&[SPLIT, &skip].concat(), &[(Promotions, 0), (Renewals, 1)]);
    assert_safe(&with_tokens(Setup { withholds_releases: true, ..setup }));
}
