//! Forced breaks: a command that removes or replaces the key of a lock ends the hold. If the key is
//! removed, the next waiter is granted the lock.

use crate::support::{Client, Server, Transcript, eventually};
use redis::Value;

/// `alice` holds a lock, and `bob` waits for it.
const HELD: &str = "
    SET string x
    RPUSH list 3 1 2
    LOCK.ACQUIRE k alice 60000              -> t1
    bob: LOCK.ACQUIRE k bob 60000 BLOCK 0   -> waits
";

/// With `hz 1`, periodic tasks run only once a second, so the test fails if the grant depends on
/// them.
#[test]
fn a_hold_ends_with_its_key_and_the_next_waiter_is_granted_before_the_next_command() {
    for command in [
        "DEL k",
        "UNLINK k",
        "FLUSHDB",
        "FLUSHDB ASYNC",
        "FLUSHALL SYNC",
        "FLUSHALL ASYNC",
        "RENAME k other",
        "RENAMENX k other",
        "MOVE k 1",
        "EXPIRE k 0",
        "PEXPIREAT k 1",
        "EVAL \"redis.call('SET', KEYS[1], 'x') redis.call('DEL', KEYS[1])\" 1 k",
    ] {
        let mut at = Transcript::with(&["hz 1"]);
        at.check(HELD);
        at.check(&format!(
            "
            {command}
            LOCK.FENCE k                    -> t2
            bob:                            -> t2
            LOCK.FENCE k t1                 -> 0
            LOCK.EXTEND k alice 60000       -> 0
            LOCK.RELEASE k alice            -> 0
            LOCK.RELEASE k bob              -> 1
            "
        ));
        at.server.assert_healthy();
    }
}

#[test]
fn waiters_get_an_error_when_another_type_replaces_the_lock() {
    for command in [
        "SET k x",
        "MSET k x",
        "RENAME string k",
        "SORT list STORE k",
        "COPY string k REPLACE",
        "BITOP NOT k string",
        "EVAL \"redis.call('RENAME', KEYS[1], KEYS[2])\" 2 string k",
    ] {
        let mut at = Transcript::start();
        at.check(HELD);
        at.check(&format!(
            "
            {command}
            bob:                            -> WRONGTYPE...
            LOCK.FENCE k                    -> WRONGTYPE...
            DEL k                           -> 1
            LOCK.FENCE k t1                 -> 0
            LOCK.ACQUIRE k alice 60000      -> t2
            "
        ));
    }
}

/// Acquires 3,000 locks and returns the last token.
fn acquire_many(client: &mut Client, owner: &str) -> i64 {
    let script = "local last
        for i = 1, 3000 do last = redis.call('LOCK.ACQUIRE', 'k' .. i, ARGV[1], 60000) end
        return last";
    match client.call(&["EVAL", script, "0", owner]) {
        Value::Int(token) => token,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_flush_frees_thousands_of_locks_at_once() {
    for command in ["FLUSHALL", "FLUSHDB ASYNC"] {
        let mut server = Server::start();
        let mut client = server.client();
        let first = acquire_many(&mut client, "alice");
        client.say(command);
        assert!(acquire_many(&mut client, "bob") > first);
        assert_eq!(client.number("DBSIZE"), 3_000);
        eventually("the flushed locks are gone", || {
            (client.info("redislock_locks") == "3000").then_some(())
        });
        server.assert_healthy();
    }
}
