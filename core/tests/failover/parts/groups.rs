//! Rule 3: servers that were never in the group. Each such server takes the place of a member,
//! which does not return.

use crate::failover::model::Bound::*;
use crate::failover::model::Step::*;
use crate::failover::model::{Kind, M, Part, R1, R2, Restart, Setup, Step};
use crate::failover::page::assert_quoted;
use crate::failover::setups::*;

#[test]
fn a_spare_does_not_count() {
    let setup = failover(HELD, &[(LostDisks, 1)]);
    assert_safe(&setup);
    assert_quoted(Part::SpareIsNew, setup);
}

#[test]
fn a_server_of_another_group_does_not_count() {
    assert_needed(&[Part::GroupsDiffer], failover(HELD, &[(Strangers, 1)]));
}

/// Only M and R1 have known Alice's lock, and servers of one other group have replaced them.
#[test]
fn two_servers_of_one_other_group_do_not_count() {
    let replace = |id| Step::Restart(id, Restart::Stranger, false);
    let opening = [SPLIT, &[Follow(M, R2), replace(M), replace(R1)]].concat();
    let setup = failover(&opening, &[(Promotions, 0), (Asks, 2)]);
    assert_needed(&[Part::OnlyOwnGroup], Setup { has_one_origin: true, ..setup });
}

/// The protocol cannot distinguish this case from a failover within the other group.
#[test]
fn a_master_and_a_replica_of_one_other_group_lead_to_two_holders() {
    let setup = Setup { has_one_origin: true, ..one_master(HELD, &[(Strangers, 2)]) };
    assert_fails("with two strangers of one group", &setup);
}

/// The notes of R2 have no stamp, so M must merge. The notes of R1 would take the lock from Alice.
#[test]
fn a_master_ignores_the_notes_of_a_server_that_cannot_count() {
    for newcomer in [Restart::Stranger, Restart::UsedSpare] {
        let restarts =
            [Step::Restart(R1, newcomer, false), Step::Restart(R2, Restart::Clean, true)];
        let setup = strict(one_master(&[KNOWN, &restarts].concat(), &[(Grants, 0), (Asks, 2)]));
        assert_safe(&Setup { plain: &[R2], has_foreign_holds: true, ..setup });
    }
}

#[test]
fn two_new_servers_are_no_first_start() {
    assert_needed(&[Part::AllThreeNew], one_master(HELD, &[(LostDisks, 2)]));
}

/// The protocol cannot distinguish three lost disks from a first start.
#[test]
fn three_lost_disks_lead_to_two_holders() {
    assert_fails("with three lost disks", &one_master(HELD, &[(LostDisks, 3)]));
}

#[test]
fn a_start_without_the_setting_keeps_the_gap() {
    assert_needed(&[Part::NewServersHaveGaps], one_master(HELD, &[(LateSettings, 3)]));
}

/// R1 has confirmed Alice's grant, but is still new, because it has not received its all-clear yet.
#[test]
fn three_new_servers_wait_for_their_notes() {
    let start = [Join(R1), Join(R2), Request(M, Kind::New), Ask(M)];
    let answer = |id| [Receive(id), Receive(id), Hear(id)];
    let opening = [&start[..], &answer(R1), &answer(R2), &[Clear(M), Confirm(0, R1)]].concat();
    let setup = with_tokens(one_master(&opening, &[(LostDisks, 1)]));
    assert_safe(&Setup { is_first_start: true, ..setup });
}
