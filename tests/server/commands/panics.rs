//! A panic in the module never stops the server. After a panic in the engine, the state of the
//! locks is unknown, so the module grants no locks until the server restarts.

use crate::support::Transcript;

#[test]
fn after_a_panic_the_server_keeps_running_and_grants_nothing() {
    for (place, calls) in [
        ("command", ""),
        ("grant", "LOCK.ACQUIRE free carol 60000    -> ERR..."),
        ("hand-over", "LOCK.RELEASE k alice         -> ..."),
        ("expiry", "LOCK.ACQUIRE short carol 1      -> ..."),
    ] {
        let mut at = Transcript::start();
        at.check(
            "
            LOCK.ACQUIRE k alice 60000                  -> t1
            bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
            ",
        );
        let reply = at.call("", &format!("LOCK._PANIC {place}"));
        if reply.starts_with("ERR unknown command") {
            eprintln!("a release build cannot panic on request");
            return;
        }
        at.check(calls);
        if place == "command" {
            assert_eq!(reply, "ERR internal error in redislock: see the server log");
            at.check(
                "
                LOCK.RELEASE k alice    -> 1
                bob:                    -> t2
                ",
            );
            continue;
        }
        at.check(
            "
            bob:                        -> ERR redislock grants no locks after an internal error: restart the server
            LOCK.ACQUIRE k bob 60000    -> ERR redislock grants no locks...
            LOCK.FENCE k                -> ERR redislock grants no locks...
            LOCK.RELEASE k alice        -> ERR redislock grants no locks...
            SET string x                -> OK
            DEL k                       -> 1
            FLUSHALL                    -> OK
            ",
        );
        assert_eq!(at.client.info("redislock_stopped"), "1", "{place}");
        let log = at.server.log();
        assert!(log.contains("injected") && !log.contains("BUG REPORT"), "{log}");
    }
}
