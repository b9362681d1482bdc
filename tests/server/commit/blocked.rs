//! On Valkey, another module can hold back the replies of a commit's commands. Redis does not let a
//! module block a writer, so these tests end at once on Redis.

use crate::guard::blocked::{start, start_with_caller};

#[test]
fn the_commands_run_at_once_and_the_reply_waits_for_the_last_of_them() {
    let Some(mut at) = start(&[]) else { return };
    at.check(
        "
        replica: SYNC
        NEIGHBOUR.HOLD
        alice: LOCK.COMMIT k t1 4 HSET doc f 7 3 HGET doc f 2 INCR n    -> waits
        bob: LOCK.COMMIT k t1 2 INCR n 2 INCR doc 2 INCR never          -> waits
        carol: LOCK.COMMIT k t1 2 INCR n                                -> waits
        CLIENT KILL ID {carol}
        replica:        -> [MULTI, HSET doc f 7, INCR n, EXEC, INCR n, INCR n]
        NEIGHBOUR.FREE  -> 4
        alice:          -> [1, 7, 1]
        bob:            -> HALTED at command 2, so only the commands before it have run: WRONGTYPE...
        alice: PING     -> PONG
        ",
    );
    at.server.assert_healthy();
}

/// SORT deletes the expired weight, which is an event, and then fails on the other weight.
#[test]
fn an_error_that_is_held_back_is_not_reported_as_a_success() {
    let Some(mut at) = start(&[]) else { return };
    at.check(
        "
        DEBUG SET-ACTIVE-EXPIRE 0
        RPUSH list a b
        SET weight:a 1 PX 1
        SET weight:b heavy
        KEYS weight:a                                       => []
        LOCK.COMMIT k t1 4 SORT list BY weight:* 2 INCR n   -> UNBLOCKED later commands of the commit have run, because another module held back the error of command 1: ERR...
        GET n                                               -> 1
        ",
    );
    at.server.assert_healthy();
}

#[test]
fn a_client_that_cannot_wait_is_refused_beside_a_search_index() {
    let Some(mut at) = start_with_caller() else { return };
    at.check(
        "
        alice: HELLO 3
        alice: SUBSCRIBE channel
        alice: LOCK.COMMIT k t1 2 INCR n    -> ERR LOCK.COMMIT has run nothing: it may have to wait for a search index...
        CALL LOCK.COMMIT k t1 2 INCR n      -> ERR LOCK.COMMIT has run nothing: it may have to wait for a search index...
        alice: LOCK.COMMIT k t1 2 GET n     -> [nil]
        alice: MULTI
        alice: LOCK.COMMIT k t1 2 INCR n    -> QUEUED
        alice: EXEC                         -> [[1]]

        # Nothing tells in advance that another kind of module will block the writer.
        NEIGHBOUR.HIDE
        CALL LOCK.COMMIT k t1 2 INCR n      -> UNBLOCKED the commands of the commit may have run...
        ",
    );
    at.check(match at.server.version().lets_subscribers_wait() {
        true => "alice: LOCK.COMMIT k t1 2 INCR n -> [3]",
        false => "alice: LOCK.COMMIT k t1 2 INCR n -> UNBLOCKED the commands of the commit may...",
    });
    at.check("alice: GET n -> 3");
    at.server.assert_healthy();
}
