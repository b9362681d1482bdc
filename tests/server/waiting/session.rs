//! With SESSION, a hold ends when its connection closes.

use crate::support::resp::Wire;
use crate::support::{Server, Transcript, check, eventually, replica_of};

#[test]
fn a_session_ends_with_its_connection_and_the_next_waiter_is_granted() {
    for end in ["alice: CLOSE", "CLIENT KILL ID {alice}"] {
        check(&format!(
            "
            alice: LOCK.ACQUIRE k alice 60000 SESSION   -> t1
            bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
            {end}
            bob:                                        -> t2
            LOCK.FENCE k t1                             -> 0
            "
        ));
    }
}

#[test]
fn a_session_that_closes_during_a_pause_or_a_script_ends_afterwards() {
    check(
        "
        alice: LOCK.ACQUIRE k alice 60000 SESSION   -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
        CLIENT PAUSE 60000 WRITE
        alice: CLOSE
        bob: PING                                   -> waits
        CLIENT UNPAUSE
        bob:                                        -> t2
        ",
    );
    let mut at = Transcript::with(&["busy-reply-threshold 10"]);
    at.check(
        "
        alice: LOCK.ACQUIRE k alice 60000 SESSION   -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
        ",
    );
    let mut busy = Wire::connect(at.server.port());
    busy.send_command(&[b"EVAL", b"while true do end", b"0"]).expect("the server listens");
    eventually("the script is busy", || at.call("", "EXISTS k").starts_with("BUSY").then_some(()));
    at.check(
        "
        alice: CLOSE
        SCRIPT KILL
        bob:                                        -> t2
        ",
    );
    at.server.assert_healthy();
}

#[test]
fn after_a_restart_a_session_has_only_its_lease() {
    let mut at = Transcript::with(&["appendonly yes", "appendfsync always"]);
    at.check("alice: LOCK.ACQUIRE k alice 60000 SESSION -> t1");
    at.server.crash();
    let mut client = at.server.client();
    // New connections reuse the client IDs from before the restart, but must not end the hold of
    // `alice` when they close.
    for _ in 0..20 {
        drop(at.server.client());
    }
    assert!(client.is_live("k", at.token("t1")));
}

/// The first server becomes a replica and then the master again, without losing data.
#[test]
fn after_two_failovers_a_session_has_only_its_lease() {
    let first = Server::start();
    let second = replica_of(&first, &[]);
    let mut at = Transcript::on(first);
    let mut on_second = second.client();
    at.check("alice: LOCK.ACQUIRE k alice 60000 SESSION -> t1");
    at.check("FAILOVER TIMEOUT 20000");
    eventually("the first server follows", || {
        at.client.text("INFO replication").contains("master_link_status:up").then_some(())
    });
    on_second.wait_for("redislock_quarantine_cause", "none");
    at.check("alice: CLOSE");
    on_second.say("FAILOVER TIMEOUT 20000");
    at.check(
        "
        LOCK.ACQUIRE other bob 60000    => u1
        LOCK.FENCE k t1                 -> 1
        ",
    );
}
