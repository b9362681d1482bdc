//! `LOCK.CHANGE` waits for a replica, is never taken back, and is safe across a failover.

use super::{Trio, confirmed, granted};
use crate::support::info::{integer, list};
use crate::support::{Waiter, eventually};

/// Returns three servers that all know the hold of `alice` on `k`, and her token.
fn holding(mode: &str) -> (Trio, i64) {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let token = confirmed(&mut master, &format!("LOCK.ACQUIRE k alice 600000 {mode}"));
    trio.catch_up();
    (trio, token)
}

#[test]
fn a_refused_or_abandoned_change_stays_and_a_repeat_tells_its_token() {
    let (trio, writing) = holding("");
    let mut master = trio.client(0);
    trio.signal(&[1, 2], "STOP");
    let downgrade = format!("LOCK.CHANGE k alice {writing} SHARED");
    for _ in 0..2 {
        let error = master.error_of(&downgrade);
        assert!(error.starts_with("NOREPLICAS ") && error.contains("the weaker mode"), "{error}");
    }
    let reading = master.fence("k").expect("alice still holds it");
    assert!(reading > writing);
    let upgrade = format!("LOCK.CHANGE k alice {reading}");
    let leaver = Waiter::asks(&trio.servers[0], &upgrade);
    let token = eventually("the change", || master.fence("k").filter(|it| *it > reading));
    master.say(&format!("CLIENT KILL ID {}", leaver.id));
    trio.signal(&[1, 2], "CONT");
    assert_eq!(confirmed(&mut master, &upgrade), token);
    assert_eq!(master.number_or_nil("LOCK.ACQUIRE k bob 1000 SHARED"), None);
}

#[test]
fn a_new_master_that_has_only_the_old_hold_carries_out_the_repeat() {
    let (mut trio, reading) = holding("SHARED");
    (1..3).for_each(|replica| trio.cut(replica));
    let upgrade = format!("LOCK.CHANGE k alice {reading}");
    assert!(trio.client(0).error_of(&upgrade).starts_with("NOREPLICAS "));
    let mut master = trio.fail_over();
    assert_eq!(master.fence("k"), Some(reading));
    assert!(confirmed(&mut master, &upgrade) > reading);
}

#[test]
fn a_new_master_that_has_the_new_hold_tells_its_token() {
    let (mut trio, reading) = holding("SHARED");
    let upgrade = format!("LOCK.CHANGE k alice {reading}");
    let writing = confirmed(&mut trio.client(0), &upgrade);
    trio.catch_up();
    assert_eq!(confirmed(&mut trio.fail_over(), &upgrade), writing);
}

/// Only the notes of the other replica know of the change.
#[test]
fn a_change_that_the_new_master_has_missed_returns_with_the_newer_copy() {
    for (from, to) in [("SHARED", ""), ("", "SHARED")] {
        let (mut trio, old) = holding(from);
        trio.cut(2);
        let change = format!("LOCK.CHANGE k alice {old} {to}");
        let new = confirmed(&mut trio.client(0), &change);
        let mut master = trio.fail_over();
        assert_eq!(master.fence("k"), Some(new));
        assert_eq!(confirmed(&mut master, &change), new);
        let reader = master.insist("LOCK.ACQUIRE k bob 1000 SHARED");
        assert_eq!(reader != redis::Value::Nil, to == "SHARED");
    }
}

#[test]
fn after_a_merge_nobody_joins_a_lock_whose_change_the_new_master_has_missed() {
    for (from, to) in [("SHARED", ""), ("", "SHARED")] {
        let (mut trio, old) = holding(from);
        trio.cut(2);
        let change = format!("LOCK.CHANGE k alice {old} {to}");
        confirmed(&mut trio.client(0), &change);
        let mut master = trio.fail_over_without_order();
        assert_eq!(master.number_or_nil("LOCK.ACQUIRE k bob 1000 SHARED"), None);
        assert_eq!(master.number("LOCK.EXTEND k alice 1000"), 0);
        assert!(master.error_of(&change).starts_with("STALE "));
        assert!(format!("{:?}", master.lock_info("k")).contains("redislock:contested"));
    }
}

#[test]
fn a_new_limit_lasts_for_a_lease_that_only_a_note_knows() {
    const TEN_MINUTES: i64 = 600_000 * 4_096;
    let trio = Trio::start();
    let mut first = trio.client(0);
    // The raised token makes the change on the deposed master newer than the notes, so the changed
    // hold stays.
    let token = confirmed(&mut first, "LOCK.ACQUIRE k alice 200000");
    let token =
        confirmed(&mut first, &format!("LOCK.EXTEND k alice 1 RAISE {}", token + TEN_MINUTES));
    let shared = confirmed(&mut first, &format!("LOCK.CHANGE k alice {token} SHARED"));
    trio.catch_up();
    let mut second = trio.promote(2);
    trio.follow(1, 2);
    trio.wait_for_replicas(2, 1);
    trio.wait_for_all_clear(2);
    confirmed(&mut second, "LOCK.EXTEND k alice 600000");
    let change = format!("LOCK.CHANGE k alice {shared} LIMIT 3");
    assert!(first.error_of(&change).starts_with("NOREPLICAS "));
    trio.lose_order(1);
    trio.follow(1, 0);
    granted(&mut first, "probe", "prober");
    let limited = confirmed(&mut first, &change);
    let info = first.lock_info("k");
    let hold = list(&info, "held-by").iter().find(|it| integer(it, "token") == limited);
    assert!(integer(hold.expect("alice holds it"), "ttl-ms") > 400_000);
}
