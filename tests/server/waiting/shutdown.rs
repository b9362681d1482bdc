//! A server that is shutting down grants no locks, even while it waits for a replica.

use crate::support::{Server, Transcript, eventually, replica_of};

#[test]
fn a_shutdown_closes_the_connections_of_waiters() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                      -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0           -> waits
        SHUTDOWN NOSAVE                                 -> closed
        bob:                                            -> closed
        ",
    );
    eventually("the server ends", || at.server.log().contains("ready to exit").then_some(()));
    assert!(!at.server.log().contains("BUG REPORT"));
}

/// Starts to shut down a master, which then waits for a paused replica. The lease of `alice` has
/// expired, and `bob` still waits for the lock.
fn shutting_down() -> (Transcript, Server) {
    let master = Server::with(&["shutdown-timeout 60"]);
    let replica = replica_of(&master, &[]);
    let mut at = Transcript::on(master);
    at.check("WAIT 1 20000 -> 1");
    replica.signal("STOP");
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                      -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0           -> waits
        # This pause holds Carol's request back, so her wait cannot end before the test has seen it.
        CLIENT PAUSE 60000 WRITE
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 1500    -> waits
        CLIENT UNPAUSE
        # This pause keeps the lock from Bob until the shutdown has begun.
        MULTI
        LOCK.EXTEND k alice 1500 EXACT                  -> QUEUED
        CLIENT PAUSE 60000 WRITE                        -> QUEUED
        EXEC                                            -> [1, OK]
        admin: SHUTDOWN NOSAVE                          -> waits
        CLIENT UNPAUSE
        LOCK.FENCE k t1                                 => 0
        # Waits still time out.
        carol:                                          -> nil
        bob: PING                                       -> waits
        ",
    );
    (at, replica)
}

#[test]
fn grants_continue_when_a_shutdown_is_aborted() {
    let (mut at, replica) = shutting_down();
    at.check(
        "
        SHUTDOWN ABORT                                  -> OK
        bob:                                            -> t2
        ",
    );
    replica.signal("CONT");
    at.server.assert_healthy();
}

#[test]
fn a_shutdown_that_continues_grants_nothing() {
    let (mut at, mut replica) = shutting_down();
    replica.signal("CONT");
    at.check("bob: -> closed");
    let mut client = replica.client();
    client.promote_without_pause();
    let token = eventually("the lock is free", || client.acquire("k", "dave", 60_000));
    assert!(token > at.token("t1"));
    replica.assert_healthy();
}
