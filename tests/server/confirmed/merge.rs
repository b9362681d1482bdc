//! Rule 6: a master merges notes that it cannot order. Keys then stay locked, although holders may
//! lose them.

use super::{confirmed, granted, with_missed, with_missed_grant};
use crate::support::Client;

/// Checks that `k` stays locked for `alice`, who can release it but has lost it.
fn assert_cooling(master: &mut Client, token: i64) {
    assert_eq!(master.acquire("k", "bob", 1_000), None);
    assert_eq!(master.number("LOCK.EXTEND k alice 1000"), 0);
    assert_eq!(master.fence("k"), None);
    confirmed(master, "LOCK.RELEASE k alice");
    assert!(granted(master, "k", "bob") > token);
}

#[test]
fn a_hold_that_only_the_notes_have_keeps_its_key_locked() {
    let (mut trio, token) = with_missed_grant(&[]);
    let mut master = trio.fail_over_without_order();
    trio.wait_for_all_clear(1);
    assert!(trio.client(1).exists("k"), "the merged hold has reached the replica");
    assert_cooling(&mut master, token);
}

#[test]
fn the_later_end_of_a_lease_counts_and_its_owner_goes_on() {
    let mut trio = with_missed("LOCK.ACQUIRE k alice 200000", |master| {
        assert_eq!(confirmed(master, "LOCK.EXTEND k alice 600000"), 1);
    });
    let mut master = trio.fail_over_without_order();
    assert!(master.left_ms("k") > 400_000);
    assert_eq!(confirmed(&mut master, "LOCK.EXTEND k alice 1000"), 1);
}

#[test]
fn neither_owner_holds_a_contested_key_or_can_free_it() {
    let mut trio = with_missed("LOCK.ACQUIRE k bob 200000", |master| {
        confirmed(master, "LOCK.RELEASE k bob");
        confirmed(master, "LOCK.ACQUIRE k alice 600000");
    });
    let mut master = trio.fail_over_without_order();
    for owner in ["alice", "bob"] {
        assert_eq!(master.acquire("k", owner, 1_000), None);
        assert_eq!(confirmed(&mut master, &format!("LOCK.RELEASE k {owner}")), 0);
    }
    assert!(format!("{:?}", master.lock_info("k")).contains("redislock:contested"));
    assert_eq!(master.info("redislock_forced_breaks"), "1");
}

#[test]
fn an_owner_does_not_get_its_old_token_after_another_has_had_the_lock() {
    let mut trio = with_missed("LOCK.ACQUIRE k alice 600000", |master| {
        confirmed(master, "LOCK.RELEASE k alice");
        confirmed(master, "LOCK.ACQUIRE k bob 600000");
        confirmed(master, "LOCK.RELEASE k bob");
    });
    assert_eq!(trio.fail_over_without_order().acquire("k", "alice", 1_000), None);
}

#[test]
fn new_tokens_are_larger_than_those_of_the_notes() {
    const TEN_MINUTES: i64 = 600_000 * 4_096;
    let (mut trio, token) = with_missed_grant(&[]);
    let mut old = trio.client(0);
    let raised =
        confirmed(&mut old, &format!("LOCK.EXTEND k alice 1000 RAISE {}", token + TEN_MINUTES));
    assert_cooling(&mut trio.fail_over_without_order(), raised);
}
