//! A master in doubt does not tell an owner that it has lost a lock, because notes may bring the
//! lock back.

use super::{Trio, assert_kept, confirmed, with_lonely_master};
use crate::support::{Waiter, eventually};

#[test]
fn a_master_that_may_lack_a_hold_denies_nothing() {
    let (trio, token) = with_lonely_master();
    let mut master = trio.client(2);
    let guard = format!("LOCK.GUARD k {token} EXISTS data");
    for line in ["LOCK.FENCE k", &format!("LOCK.FENCE k {token}"), &guard] {
        let error = master.error_of(line);
        assert!(error.starts_with("QUARANTINE "), "{line}: {error}");
    }
    assert_eq!(master.info("redislock_stale_guards"), "0");

    let lines = [
        "LOCK.EXTEND k alice 600000".to_owned(),
        "LOCK.MEXTEND 1 k alice 600000".to_owned(),
        format!("LOCK.EXTEND k alice 600000 RAISE {token}"),
        format!("LOCK.CHANGE k alice {token} SHARED"),
    ];
    // In the first second of a doubt, the replies wait. Later requests are refused at once.
    for mut alice in lines.each_ref().map(|line| Waiter::asks(&trio.servers[2], line)) {
        let reply = alice.reply();
        assert!(reply.starts_with("-NOREPLICAS ") || reply.starts_with("-QUARANTINE "), "{reply}");
    }
    for line in &lines {
        eventually(line, || master.error_of(line).starts_with("QUARANTINE ").then_some(()));
    }

    trio.follow(1, 2);
    assert_kept(&mut master, "k", token);
    assert_eq!(master.number(&guard), 0);
}

#[test]
fn after_the_doubt_an_owner_hears_that_it_has_no_hold() {
    let (trio, token) = with_lonely_master();
    let mut master = trio.client(2);
    trio.follow(1, 2);
    assert_eq!(confirmed(&mut master, "LOCK.EXTEND free alice 600000"), 0);
    assert_eq!(master.fence("free"), None);
    assert!(!master.is_live("free", token));
    for line in [
        format!("LOCK.CHANGE free alice {token} SHARED"),
        format!("LOCK.GUARD free {token} SET data 1"),
    ] {
        assert!(master.error_of(&line).starts_with("STALE "), "{line}");
    }
}

#[test]
fn in_a_doubt_fence_and_a_guarded_read_accept_a_live_token() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let token = confirmed(&mut master, "LOCK.ACQUIRE k alice 600000");
    trio.begin_doubt();
    assert_eq!(master.fence("k"), Some(token));
    assert!(master.is_live("k", token));
    assert_eq!(master.number(&format!("LOCK.GUARD k {token} EXISTS data")), 0);
    assert!(
        master.error_of(&format!("LOCK.GUARD k {token} SET data 1")).starts_with("QUARANTINE ")
    );
}
