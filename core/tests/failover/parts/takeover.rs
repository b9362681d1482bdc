//! Rule 6: a master takes the newest copy.

use crate::failover::model::Bound::*;
use crate::failover::model::Step::*;
use crate::failover::model::{Kind, M, Part, R1, R2, Restart, Setup, Step};
use crate::failover::page::assert_quoted;
use crate::failover::setups::*;

#[test]
fn a_master_takes_over_its_own_notes() {
    let setup = one_master(HELD, &[(Stops, 1)]);
    assert_safe(&setup);
    assert_quoted(Part::OwnNotes, setup);
}

#[test]
fn no_request_is_open_during_a_takeover() {
    let setup = failover(HELD, &[(Renewals, 1)]);
    assert_needed(&[Part::WithheldRepliesFail, Part::NoRequestDuringTakeover], setup);
}

/// Alice's token is stuck on M. She asks R2 again, which has her hold and has been promoted.
#[test]
fn a_lost_reply_does_not_end_a_noted_hold() {
    let stuck = [Request(M, Kind::New), Receive(R2), Stick(0)];
    let fail_over = [Promote(R2), Follow(R1, R2), Join(R1), Receive(R1)];
    let opening = [&stuck[..], &fail_over, &[Request(R2, Kind::Repeat), Receive(R1)]].concat();
    let setup = failover(&opening, &[(Promotions, 0), (Asks, 2), (Ends, 1)]);
    assert_needed(&[Part::NotedHoldStays], setup);
}

/// Bob has had the lock after Alice, but R2 still has her hold. She must not get her token again.
fn overtaken() -> Setup {
    let bob_gets_it = [Release(M, 0), Request(M, Kind::New), Receive(R1), Receive(R1)];
    let bob_is_done = [Confirm(0, R1), Release(M, 1), Receive(R1)];
    let opening = [KNOWN, &bob_gets_it, &bob_is_done].concat();
    with_tokens(failover(&opening, &[(Grants, 0), (Renewals, 1)]))
}

#[test]
fn a_hold_that_a_newer_copy_lacks_ends() {
    assert_needed(&[Part::MissingHoldEnds], overtaken());
}

#[test]
fn an_older_hold_that_merged_notes_lack_cools() {
    assert_needed(&[Part::MissingHoldCools], unstamped(overtaken()));
}

/// The lease in M's old file looks as long as the extended one, but R2 has the short lease.
#[test]
fn a_replacement_sends_a_hold_that_it_does_not_change() {
    let restart = vec![Step::Restart(M, Restart::Clean, true), Tick];
    let setup = failover(&[extended_after_save(M), restart].concat(), &[]);
    assert_needed(&[Part::UnchangedHoldIsSent], Setup { has_rdb: true, ..setup });
}

/// After a crash, M merges the notes of R1, because R2 has continued the stream.
#[test]
fn a_merge_sends_a_hold_that_it_does_not_change() {
    let crash = vec![Step::Restart(M, Restart::Crash, true), Join(R1), Join(R2)];
    let answers = vec![Ask(M), Receive(R1), Hear(R1), Receive(R2), Hear(R2), Tick];
    let page = vec![TakeOver(M), Receive(R1), Receive(R2), Hear(R1)];
    let setup = failover(&[extended_after_save(M), crash, answers, page].concat(), &[]);
    assert_needed(&[Part::UnchangedHoldIsSent], Setup { has_rdb: true, ..setup });
}
