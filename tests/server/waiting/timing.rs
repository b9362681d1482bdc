//! When a wait times out, the client gets nil, and its connection stays usable.

use crate::support::{Server, Waiter, now};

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
