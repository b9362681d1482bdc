//! On Valkey, another module can block a guarded write. The client then waits for the reply. Redis
//! does not let a module block a writer, so most of these tests end at once on Redis.

use super::neighbour;
use crate::support::{Server, Transcript, Version, compile};

/// Starts a server with the neighbour and with `settings`, on which Alice holds `k` with `t1`.
/// Returns `None` if the neighbour cannot block writers.
pub fn start(settings: &[&str]) -> Option<Transcript> {
    let mut at = Transcript::with(&[&[neighbour()], settings].concat());
    at.check("LOCK.ACQUIRE k alice 600000 -> t1");
    Version::of(&mut at.client).lets_modules_block_writers().then_some(at)
}

/// Like [`start`], with the module whose command CALL runs another command.
pub fn start_with_caller() -> Option<Transcript> {
    let directory = tempfile::tempdir().expect("a directory");
    let caller = compile("tests/server/commands/caller.c", directory.path());
    start(&[&format!("loadmodule {}", caller.display())])
}

#[test]
fn the_write_happens_at_once_and_its_reply_keeps_its_place_in_a_pipeline() {
    let Some(mut at) = start(&[]) else { return };
    at.check(
        "
        replica: SYNC
        NEIGHBOUR.HOLD
        alice: LOCK.GUARD k t1 HSET doc f 1 g 2     -> waits
        ",
    );
    at.send("alice", "LOCK.GUARD k t1 HINCRBY doc f 41");
    at.send("alice", "PING");
    at.check(
        "
        HGET doc f      -> 1
        replica:        -> [HSET doc f 1 g 2]
        NEIGHBOUR.FREE  -> 1
        alice:          -> 2
        alice:          -> 42
        alice:          -> PONG
        replica:        -> [HINCRBY doc f 41]
        ",
    );
    at.server.assert_healthy();
}

#[test]
fn nobody_else_gets_the_reply_of_a_client_that_has_gone() {
    let Some(mut at) = start(&[]) else { return };
    at.check(
        "
        NEIGHBOUR.HOLD
        alice: LOCK.GUARD k t1 INCRBY a 5   -> waits
        bob: LOCK.GUARD k t1 INCRBY b 7     -> waits
        CLIENT UNBLOCK {bob}                -> 0
        CLIENT KILL ID {alice}              -> 1
        NEIGHBOUR.FREE                      -> 2
        bob:                                -> 7
        bob: LOCK.GUARD k t1 INCR a         -> 6
        bob: LOCK.GUARD k t1 INCR b         -> 8
        ",
    );
    at.server.assert_healthy();
}

#[test]
fn a_demotion_ends_the_wait_with_one_error() {
    let Some(mut at) = start(&[]) else { return };
    let master = Server::start();
    at.check(&format!(
        "
        NEIGHBOUR.HOLD
        alice: LOCK.GUARD k t1 HSET doc f 1     -> waits
        REPLICAOF 127.0.0.1 {}
        alice:                                  -> UNBLOCKED...
        NEIGHBOUR.FREE                          -> 1
        alice:                                  -> closed
        LOCK.GUARD k t1 HSET doc f 2            -> READONLY...
        ",
        master.port()
    ));
    at.server.assert_healthy();
}

#[test]
fn an_expired_key_does_not_cost_getset_its_reply() {
    let Some(mut at) = start(&[]) else { return };
    at.check(
        "
        DEBUG SET-ACTIVE-EXPIRE 0
        HSET doc f 1
        PEXPIRE doc 1
        KEYS doc                        => []
        LOCK.GUARD k t1 GETSET doc x    -> nil
        GET doc                         -> x
        ",
    );
}

#[test]
fn a_client_that_cannot_wait_is_refused_beside_a_search_index() {
    let Some(mut at) = start_with_caller() else { return };
    at.check(
        "
        alice: HELLO 3
        alice: LOCK.GUARD k t1 INCR n   -> 1
        alice: SUBSCRIBE channel
        alice: LOCK.GUARD k t1 INCR n   -> ERR LOCK.GUARD may have to wait for a search index...
        CALL LOCK.GUARD k t1 INCR n     -> ERR LOCK.GUARD may have to wait for a search index...
        alice: MULTI
        alice: LOCK.GUARD k t1 INCR n   -> QUEUED
        alice: EXEC                     -> [2]

        # Nothing tells in advance that another kind of module will block the writer.
        NEIGHBOUR.HIDE
        alice: LOCK.GUARD k t1 DEL none -> 0
        CALL LOCK.GUARD k t1 INCR n     -> UNBLOCKED the guarded command has run...
        ",
    );
    at.check(match at.server.version().lets_subscribers_wait() {
        true => "alice: LOCK.GUARD k t1 INCR n -> 4",
        false => "alice: LOCK.GUARD k t1 INCR n -> UNBLOCKED the guarded command has run...",
    });
    at.check(
        "
        LOCK.GUARD k t1 INCR n          -> 5
        alice: PING                     -> PONG
        ",
    );
    at.server.assert_healthy();
}

/// The deletion of an expired key is an event, in which the neighbour blocks the reader.
#[test]
fn a_read_never_waits_for_a_search_index() {
    let Some(mut at) = start_with_caller() else { return };
    at.check(
        "
        DEBUG SET-ACTIVE-EXPIRE 0
        SET n 1
        alice: HELLO 3
        alice: SUBSCRIBE channel
        ",
    );
    for sender in ["alice:", "bob:", "CALL"] {
        at.check(&format!(
            "
            SET a x PX 1
            SET b x PX 1
            KEYS [ab]                                   => []
            NEIGHBOUR.HOLD
            {sender} LOCK.GUARD k t1 GET n              -> 1
            {sender} LOCK.GUARD k t1 MGET n a n b       -> [1, nil, 1, nil]
            NEIGHBOUR.FREE                              -> 1
            {sender} LOCK.GUARD k t1 EXISTS n a         -> 1
            "
        ));
    }
    at.server.assert_healthy();
}
