//! When a lock becomes free, the next waiter is granted the lock immediately, even on an idle
//! server.

use crate::support::{Transcript, check_without_cron};

/// Checks that `bob` gets the lock immediately when the hold of `alice` ends. With `hz 1`, an idle
/// server wakes up only once a second.
fn check_at_once(acquire: &str, free: &str) {
    let mut at = Transcript::with(&["hz 1", "dynamic-hz no"]);
    check_without_cron(|| {
        at.forget_tokens();
        at.check(acquire);
        at.check("bob: LOCK.ACQUIRE k bob 60000 BLOCK 0 -> waits");
        at.check(free);
        at.check("bob: -> t2");
        at.check("bob: LOCK.RELEASE k bob -> 1");
    });
    at.server.assert_healthy();
}

#[test]
fn a_session_that_quits_hands_its_lock_over_at_once() {
    let acquire = "alice: LOCK.ACQUIRE k alice 60000 SESSION -> t1";
    check_at_once(acquire, "alice: QUIT -> OK \n alice: CLOSE");
}

/// When a blocked command ends, Redis 7.0 runs the client's next command only after the module's
/// background work.
#[test]
fn a_del_behind_a_blocked_command_hands_the_lock_over_at_once() {
    let acquire = "
        LOCK.ACQUIRE k alice 60000  -> t1
        alice: BLPOP list 0         -> waits
        alice: DEL k                -> waits
    ";
    let free = "
        LPUSH list x                -> 1
        alice:                      -> [list, x]
        alice:                      -> 1
    ";
    check_at_once(acquire, free);
}
