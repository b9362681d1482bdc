//! Tests BLOCK on connections that also use SUBSCRIBE, MONITOR, CLIENT REPLY or WAIT.

use crate::support::{Server, Transcript, Version, Waiter, replica_of};

#[test]
fn a_subscriber_gets_messages_while_it_waits() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        bob: HELLO 3
        bob: SUBSCRIBE news                         -> [subscribe, news, 1]
        ",
    );
    let can_wait = Version::of(&mut at.client).lets_subscribers_wait();
    if !can_wait {
        // Valkey 8.1.1 and later do not let a module block a subscriber.
        at.check("bob: LOCK.ACQUIRE k bob 60000 BLOCK 0 -> nil");
        at.check("bob: UNSUBSCRIBE news");
        at.check("bob: LOCK.ACQUIRE k bob 60000 BLOCK 0 -> waits");
    } else {
        at.check("bob: LOCK.ACQUIRE k bob 60000 BLOCK 0 -> waits");
        at.check("PUBLISH news hello");
        at.check("bob: -> [message, news, hello]");
    }
    at.check(
        "
        LOCK.RELEASE k alice                        -> 1
        bob:                                        -> t2
        ",
    );
}

/// Valkey 8.1.1 and later do not let a module block a subscriber. `bob` unsubscribes, and
/// immediately requests the lock again. Then `alice` releases the lock.
#[test]
fn a_subscriber_that_could_not_wait_can_wait_again_at_once() {
    let mut at = Transcript::start();
    at.check(
        "
        alice: LOCK.ACQUIRE k alice 60000           -> t1
        bob: HELLO 3
        bob: SUBSCRIBE news                         -> [subscribe, news, 1]
        ",
    );
    let can_wait = Version::of(&mut at.client).lets_subscribers_wait();
    at.server.signal("STOP");
    at.send("bob", "LOCK.ACQUIRE k bob 60000 BLOCK 0");
    at.send("bob", "UNSUBSCRIBE news");
    at.send("bob", "LOCK.ACQUIRE k bob 60000 BLOCK 0");
    at.send("alice", "LOCK.RELEASE k alice");
    at.server.signal("CONT");
    at.check(if can_wait { "bob: -> t2" } else { "bob: -> nil" });
    at.check(
        "
        bob:                                        -> [unsubscribe, news, 0]
        bob:                                        -> t2
        alice:                                      -> 1
        LOCK.ACQUIRE k carol 60000                  -> nil
        LOCK.FENCE k                                -> t2
        ",
    );
}

#[test]
fn a_monitor_cannot_wait() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        bob: MONITOR                                -> OK
        ",
    );
    // MONITOR shows the client its own command before the reply.
    let mut reply = at.call("bob", "LOCK.ACQUIRE k bob 60000 BLOCK 0");
    while reply.contains('"') {
        reply = at.call("bob", "");
    }
    assert!(reply.starts_with("ERR"), "{reply}");
    at.check(
        "
        LOCK.RELEASE k alice                        -> 1
        DBSIZE                                      -> 0
        ",
    );
}

#[test]
fn a_grant_counts_even_if_replies_are_off() {
    for mode in ["OFF", "SKIP"] {
        let server = Server::start();
        let mut client = server.client();
        client.acquired("k", "alice", 60_000);
        let mut mute = Waiter::asks(&server, &format!("CLIENT REPLY {mode}"));
        mute.waits(&mut client, "LOCK.ACQUIRE k bob 60000 BLOCK 0");
        assert_eq!(client.release("k", "alice"), 1);
        let token = client.fence("k").expect("bob holds the lock");
        mute.say("CLIENT REPLY ON");
        assert_eq!(mute.reply(), "+OK");
        mute.say("LOCK.ACQUIRE k bob 60000");
        assert_eq!(mute.token(), token);
    }
}

/// After BLOCK, the command WAIT must wait until the replicas have received the grant.
#[test]
fn wait_after_a_grant_waits_until_replicas_have_it() {
    let master = Server::start();
    let replica = replica_of(&master, &[]);
    let mut at = Transcript::on(master);
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        WAIT 1 20000                                -> 1
        bob: LOCK.ACQUIRE k bob 30000 BLOCK 0       -> waits
        ",
    );
    replica.signal("STOP");
    at.check(
        "
        LOCK.RELEASE k alice                        -> 1
        bob:                                        -> t2
        bob: WAIT 1 100                             -> 0
        ",
    );
    replica.signal("CONT");
    at.check("bob: WAIT 1 20000 -> 1");
}
