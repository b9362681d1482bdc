//! A client that disconnects while it waits is never granted the lock, and leaves nothing behind.

use super::make_room_for_a_crowd;
use crate::support::{Server, Transcript, Version, Waiter, blocked_clients, eventually};

/// `alice` holds the lock, and `bob` and `carol` wait for it.
const QUEUE: &str = "
    LOCK.ACQUIRE k alice 60000                  -> t1
    bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
    carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
";

#[test]
fn a_client_that_has_closed_or_was_killed_is_never_granted() {
    for end in ["bob: CLOSE", "CLIENT KILL ID {bob}"] {
        let mut at = Transcript::start();
        at.check(QUEUE);
        // When a blocked client disconnects, the server discards the client's pipelined commands.
        at.check("bob: SET string x -> waits");
        at.check(end);
        eventually("one client waits", || (blocked_clients(&mut at.client) == 1).then_some(()));
        at.check(
            "
            replica: SYNC
            LOCK.RELEASE k alice    -> 1
            carol:                  -> t2
            replica:                -> [LOCK._GRANT k carol t2 60000]
            LOCK.RELEASE k carol    -> 1
            DBSIZE                  -> 0
            ",
        );
        at.server.assert_healthy();
    }
}

/// During a slow command, the server notices no disconnects, so the module must check the
/// connection itself.
#[test]
fn a_client_that_disconnects_during_a_slow_command_is_never_granted() {
    const SLOW: [&str; 3] = ["DEBUG LOG slow", "DEBUG SLEEP 1", "DEBUG LOG awake"];
    const RELEASE: [&str; 1] = ["LOCK.RELEASE k alice"];
    for commands in [[&SLOW[..], &RELEASE].concat(), [&RELEASE[..], &SLOW].concat()] {
        let mut at = close_bob_during_slow_command(|at| {
            at.check(QUEUE);
            at.check("alice: MULTI");
            for command in &commands {
                at.check(&format!("alice: {command} -> QUEUED"));
            }
            at.send("alice", "EXEC");
        });
        at.check(
            "
            carol:                  -> t2
            LOCK.RELEASE k carol    -> 1
            DBSIZE                  -> 0
            ",
        );
        at.server.assert_healthy();
    }
}

/// `begin` starts a command between the log lines `slow` and `awake`. If a busy machine delays the
/// test until that command has ended, the test has not begun yet, and starts again on a new server.
fn close_bob_during_slow_command(begin: impl Fn(&mut Transcript)) -> Transcript {
    eventually("Bob disconnects during the slow command", || {
        let mut at = Transcript::start();
        begin(&mut at);
        eventually("the slow command runs", || at.server.log().contains("slow").then_some(()));
        at.check("bob: CLOSE");
        (!at.server.log().contains("awake")).then_some(at)
    })
}

/// The module remembers the sockets of clients. The client IDs of `bob` and `carol` differ by a
/// multiple of 1,024, so both clients use the same entry in the module's table of sockets.
#[test]
fn a_client_keeps_the_lock_if_another_client_disconnects() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
        MULTI
        DEBUG SLEEP 0.01                            -> QUEUED
        LOCK.RELEASE k alice                        -> QUEUED
        EXEC                                        -> [OK, 1]
        bob:                                        -> t2
        LOCK.RELEASE k bob                          -> 1
        LOCK.ACQUIRE k alice 60000                  -> t3
        ",
    );
    let place = |at: &mut Transcript, name| {
        at.call(name, "CLIENT ID").parse::<u64>().expect("a number") % 1_024
    };
    let bob = place(&mut at, "bob");
    while place(&mut at, "carol") != bob {
        at.check("carol: CLOSE");
    }
    at.check(
        "
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
        MULTI
        DEBUG LOG slow                              -> QUEUED
        DEBUG SLEEP 0.5                             -> QUEUED
        LOCK.RELEASE k alice                        -> QUEUED
        ",
    );
    at.send("", "EXEC");
    eventually("the slow command runs", || at.server.log().contains("slow").then_some(()));
    at.check(
        "
        bob: CLOSE
        carol:                                      -> t4
        carol: CLOSE
        # When the hold of `dave` ends, the server has already noticed all earlier disconnects.
        dave: LOCK.ACQUIRE other dave 60000 SESSION -> u1
        dave: CLOSE
        erin: EXISTS other                          => 0
        erin: LOCK.FENCE k                          -> t4
        ",
    );
    at.server.assert_healthy();
}

/// A shell script can acquire a lock with redis-cli, which exits after it has printed the token.
#[test]
fn a_client_that_disconnects_after_its_reply_keeps_the_lock() {
    let mut at = Transcript::start();
    for _ in 0..100 {
        at.forget_tokens();
        at.check(
            "
            LOCK.ACQUIRE k alice 60000              -> t1
            bob: LOCK.ACQUIRE k bob 60000 BLOCK 0   -> waits
            LOCK.RELEASE k alice                    -> 1
            bob:                                    -> t2
            bob: CLOSE
            LOCK.RELEASE k bob                      -> 1
            ",
        );
    }
}

/// `bob` disconnects while he waits for the lock `other`. `carol` releases the lock `other` before
/// the server notices the disconnect.
#[test]
fn a_client_that_disconnects_during_its_second_wait_is_never_granted() {
    let mut at = close_bob_during_slow_command(|at| {
        at.check(
            "
            LOCK.ACQUIRE k alice 60000                          -> t1
            LOCK.ACQUIRE other carol 60000                      -> u1
            bob: LOCK.ACQUIRE k bob 60000 SHARED BLOCK 0        -> waits
            carol: LOCK.ACQUIRE k carol 60000 SHARED BLOCK 0    -> waits
            bob: LOCK.ACQUIRE other bob 60000 BLOCK 0           -> waits
            carol: DEBUG LOG slow                               -> waits
            carol: DEBUG SLEEP 0.5                              -> waits
            carol: DEBUG LOG awake                              -> waits
            carol: LOCK.RELEASE other carol                     -> waits
            ",
        );
        at.send("alice", "LOCK.RELEASE k alice");
    });
    at.check("LOCK.ACQUIRE other dave 60000 => u2");
    at.server.assert_healthy();
}

/// After CLIENT CAPA redirect, Valkey redirects some blocked clients to the new master, but not
/// those that a module has blocked.
#[test]
fn waiters_of_a_server_that_becomes_a_replica_get_an_error() {
    let master = Server::start();
    let mut at = Transcript::start();
    at.call("bob", "CLIENT CAPA redirect");
    at.check(QUEUE);
    at.check(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    at.check(
        "
        bob:                            -> UNBLOCKED...
        carol:                          -> UNBLOCKED...
        DBSIZE                          => 0
        REPLICAOF NO ONE
        CONFIG SET redislock.allow-second-holder yes
        LOCK.ACQUIRE k dave 60000       -> t2
        ",
    );
    at.server.assert_healthy();
}

#[test]
fn a_waiter_that_the_server_evicts_is_gone() {
    let mut at = Transcript::start();
    at.check(QUEUE);
    at.client.say("CLIENT NO-EVICT on");
    // The server disconnects `bob`, because his next command uses too much memory.
    let long = "x".repeat(4_000_000);
    at.check(&format!("bob: SET string {long} -> waits"));
    at.check(
        "
        CONFIG SET maxmemory-clients 2mb
        bob:                            -> closed
        LOCK.RELEASE k alice            -> 1
        carol:                          -> t2
        ",
    );
}

/// Checks that `carol` gets the lock if `bob` stops reading his replies. The server disconnects
/// `bob` when his output buffer reaches its limit.
fn check_output_limit(subscribe: &str, command: &str) {
    let long = "x".repeat(32_000_000);
    let words: Vec<&str> =
        command.split(' ').map(|word| if word == "LONG" { &long } else { word }).collect();
    for is_in_the_same_turn in [false, true] {
        let mut at = Transcript::with(&[
            "client-output-buffer-limit normal 1mb 0 0",
            "client-output-buffer-limit pubsub 1mb 0 0",
        ]);
        // Valkey 9 counts a long string only when it writes it, and then the grant looks delivered.
        // Other servers lack these settings.
        at.call("", "CONFIG SET min-string-size-avoid-copy-reply 0");
        at.call("", "CONFIG SET min-string-size-avoid-copy-reply-threaded 0");
        at.check("bob: HELLO 3");
        at.check(subscribe);
        at.check(QUEUE);
        if is_in_the_same_turn {
            at.client.say("MULTI");
            at.client.say("LOCK.RELEASE k alice");
            at.client.call(&words);
            at.client.say("EXEC");
        } else {
            at.client.call(&words);
            at.client.release("k", "alice");
        }
        at.check(
            "
            carol:                  -> t2
            LOCK.FENCE k            -> t2
            LOCK.RELEASE k carol    -> 1
            EXISTS k                -> 0
            ",
        );
        at.server.assert_healthy();
    }
}

#[test]
fn a_waiter_that_does_not_read_its_invalidations_is_gone() {
    check_output_limit("bob: CLIENT TRACKING ON BCAST PREFIX xx", "SET LONG x");
}

#[test]
fn a_waiter_that_does_not_read_its_messages_is_gone() {
    let server = Server::start();
    if Version::of(&mut server.client()).lets_subscribers_wait() {
        check_output_limit("bob: SUBSCRIBE news", "PUBLISH news LONG");
    }
}

/// The server uses about 30 KB for each blocked client until the module unblocks it.
#[test]
fn waiters_that_are_gone_leave_no_memory_behind() {
    const CLIENTS: i64 = 300;
    let _room = make_room_for_a_crowd();
    let server = Server::start();
    let mut client = server.client();
    client.acquired("k", "alice", 60_000);
    let mut come_and_go = || {
        let ask =
            |number| Waiter::asks(&server, &format!("LOCK.ACQUIRE k w{number} 60000 BLOCK 0"));
        let waiters: Vec<Waiter> = (0..CLIENTS).map(ask).collect();
        eventually("all clients wait", || (blocked_clients(&mut client) == CLIENTS).then_some(()));
        drop(waiters);
        eventually("nobody waits", || (blocked_clients(&mut client) == 0).then_some(()));
    };
    // Warm up first, because the server keeps some memory of the first clients.
    come_and_go();
    let mut watcher = server.client();
    let mut used = || -> i64 { watcher.info("used_memory").parse().expect("a number") };
    let before = used();
    come_and_go();
    eventually("the memory is free", || (used() - before < CLIENTS * 8_000).then_some(()));
}

#[test]
fn waiters_leave_connections_for_the_holder() {
    let server = Server::with(&["maxclients 40"]);
    let mut client = server.client();
    client.acquired("k", "alice", 60_000);
    let request = |number| format!("LOCK.ACQUIRE k w{number} 60000 BLOCK 60000");
    // Nine tenths of `maxclients` may wait.
    let join = |number| Waiter::joins(&server, &mut client, &request(number));
    let _waiters: Vec<Waiter> = (0..36).map(join).collect();
    let refusal = Waiter::asks(&server, &request(36)).reply();
    assert!(refusal.starts_with("-QUEUEFULL"), "{refusal}");
    assert_eq!(server.client().release("k", "alice"), 1);
}

/// The server cannot tell that a client has stopped reading its replies.
#[test]
fn a_stopped_client_holds_the_lock_until_its_lease_expires() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        bob: LOCK.ACQUIRE k bob 300 BLOCK 0         -> waits
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
        LOCK.RELEASE k alice                        -> 1
        carol:                                      -> t2
        ",
    );
    let late: i64 = at.call("bob", "").parse().expect("a token");
    assert!(at.token("t1") < late && late < at.token("t2"));
}
