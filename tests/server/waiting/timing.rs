//! When a wait ends: with nil at its timeout, or with a grant as soon as the lock is free, even on
//! an idle server.

use crate::support::{Server, Transcript, Waiter, check_without_cron, now};

#[test]
fn a_wait_that_times_out_returns_nil() {
    let server = Server::start();
    let mut client = server.client();
    client.acquired("k", "alice", 60_000);
    // Later clients have shorter timeouts, so the waits end in the reverse order of the queue.
    let asked = now();
    let mut waiters: Vec<Waiter> = (0..10)
        .map(|number| {
            let timeout = 500 - 40 * number;
            Waiter::asks(&server, &format!("LOCK.ACQUIRE k w{number} 60000 BLOCK {timeout}"))
        })
        .collect();
    for (number, waiter) in waiters.iter_mut().enumerate().rev() {
        waiter.is_told_nil();
        assert!(asked.elapsed().as_millis() >= 500 - 40 * number as u128);
        waiter.say("PING");
        assert_eq!(waiter.reply(), "+PONG");
    }
    client.release("k", "alice");
    assert_eq!(client.number("DBSIZE"), 0, "nobody is left in the queue");
}

#[test]
fn in_transactions_scripts_and_functions_block_does_not_wait() {
    let script = "return redis.call('LOCK.ACQUIRE', KEYS[1], ARGV[1], 60000, 'BLOCK', 0)";
    let library =
        format!("#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {script} end)");
    let server = Server::start();
    server.client().call(&["FUNCTION", "LOAD", &library]);
    crate::support::Transcript::on(server).check(&format!(
        "
        LOCK.ACQUIRE k alice 60000              -> t1
        MULTI
        LOCK.ACQUIRE k bob 60000 BLOCK 0        -> QUEUED
        EXEC                                    -> [nil]
        EVAL \"{script}\" 1 k bob               -> nil
        FCALL f 1 k bob                         -> nil
        LOCK.RELEASE k alice                    -> 1
        FCALL f 1 k bob                         -> t2
        "
    ));
}

/// Checks that `bob` gets the lock immediately when the hold of `alice` ends. With `hz 1`, an idle
/// server wakes up only once a second.
fn check_at_once(acquire: &str, free: &str) {
    let mut at = Transcript::with(&["hz 1", "dynamic-hz no"]);
    check_without_cron(|| {
        at.forget_tokens();
        at.check(acquire);
        at.check("bob: LOCK.ACQUIRE k bob 600000 BLOCK 0 -> waits");
        at.check(free);
        at.check("bob: -> t2");
        at.check("bob: LOCK.RELEASE k bob -> 1");
    });
    at.server.assert_healthy();
}

#[test]
fn a_session_that_quits_hands_its_lock_over_at_once() {
    let acquire = "alice: LOCK.ACQUIRE k alice 600000 SESSION -> t1";
    check_at_once(acquire, "alice: QUIT -> OK \n alice: CLOSE");
}

/// When a blocked command ends, Redis 7.0 runs the client's next command only after the module's
/// background work.
#[test]
fn a_del_behind_a_blocked_command_hands_the_lock_over_at_once() {
    let acquire = "
        LOCK.ACQUIRE k alice 600000 -> t1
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
