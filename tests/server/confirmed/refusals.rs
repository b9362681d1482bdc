//! What a refusal says is true, and each request gets its reply.

use super::{Trio, confirmed, end_doubt, granted, number, withheld_request};
use crate::support::{Client, Server, Transcript, Version, Waiter, cluster, eventually, until};

/// Returns a master that withholds replies but has no replica, and on which `alice` holds `k`.
fn alone() -> Transcript {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        CONFIG SET redislock.confirm-grants yes     -> OK
        ",
    );
    end_doubt(&mut at.client);
    at
}

#[test]
fn after_a_refused_exact_the_shorter_lease_counts() {
    let mut at = alone();
    let error = at.client.error_of("LOCK.EXTEND k alice 30000 EXACT");
    assert!(error.starts_with("NOREPLICAS ") && error.contains("the shorter"), "{error}");
    assert!((1..=30_000).contains(&at.client.left_ms("k")));
}

#[test]
fn after_a_refused_raise_the_same_request_tells_the_token() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let raised = confirmed(&mut master, "LOCK.ACQUIRE k alice 60000") + 8_000;
    trio.signal(&[1, 2], "STOP");
    for (command, token) in [("EXTEND", raised), ("ACQUIRE", raised + 8_000)] {
        let error = master.error_of(&format!("LOCK.{command} k alice 60000 RAISE {token}"));
        assert!(
            error.starts_with("NOREPLICAS ") && error.contains("repeat the request"),
            "{error}"
        );
    }
    trio.signal(&[1, 2], "CONT");
    let request = format!("LOCK.EXTEND k alice 60000 RAISE {raised}");
    let words: Vec<_> = request.split(' ').collect();
    let token = eventually("a reply", || master.try_call(&words).ok());
    assert_eq!(token, redis::Value::Int(raised + 8_000));
}

#[test]
fn a_refused_pick_up_leaves_no_more_than_the_waiter_had() {
    let mut at = alone();
    at.check(
        "
        LOCK.ACQUIRE k bob 600000 QUEUE 20000       -> nil
        LOCK.RELEASE k alice                        -> UNBLOCKED ...
        LOCK.ACQUIRE k bob 600000 QUEUE 20000       -> NOREPLICAS ...
        ",
    );
    eventually("the lease is short again", || (at.client.left_ms("k") <= 20_000).then_some(()));
    at.check(
        "
        CONFIG SET redislock.confirm-grants no      -> OK
        LOCK.ACQUIRE k bob 600000 QUEUE 20000       -> t2
        ",
    );
    assert!(at.client.left_ms("k") > 20_000);
}

/// The pause keeps the server from cleaning up after the first request until the second one runs.
#[test]
fn an_extend_after_a_refused_one_gets_its_reply() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    confirmed(&mut master, "LOCK.ACQUIRE k alice 60000");
    trio.signal(&[1, 2], "STOP");
    let mut alice = withheld_request(&trio, "LOCK.EXTEND k alice 60000");
    master.say("CLIENT PAUSE 60000 WRITE");
    assert!(alice.reply().starts_with("-NOREPLICAS "));
    alice.waits(&mut master, "LOCK.EXTEND k alice 60000");
    master.say("CLIENT UNPAUSE");
    let reply = alice.reply();
    assert!(reply.starts_with("-NOREPLICAS "), "{reply}");
    trio.signal(&[1, 2], "CONT");
    granted(&mut master, "other", "bob");
}

/// Valkey 9 does not end the waits of a module when a cluster node becomes a replica.
#[test]
fn a_demotion_in_a_cluster_ends_the_wait_for_a_replica() {
    let (master, replica) = cluster::pair();
    let mut client = master.client();
    client.say("CONFIG SET redislock.confirm-grants yes");
    end_doubt(&mut client);
    // Without the setting, a replica of Valkey reports only once a second.
    let mut waiters: Vec<_> = (0..20)
        .map(|number| Waiter::asks(&master, &format!("LOCK.ACQUIRE k{number} alice 60000")))
        .collect();
    replica.client().say("CLUSTER FAILOVER TAKEOVER");
    for reply in waiters.iter_mut().map(Waiter::reply) {
        assert!(reply.starts_with([':', '-']), "{reply}");
    }
}

#[test]
fn a_subscriber_that_cannot_wait_hears_what_holds() {
    let mut at = alone();
    at.check("alice: HELLO 3");
    at.check("alice: SUBSCRIBE news -> [subscribe, news, 1]");
    let word =
        if Version::of(&mut at.client).lets_subscribers_wait() { "NOREPLICAS" } else { "ERR" };
    let error = at.call("alice", "LOCK.EXTEND k alice 30000 EXACT");
    assert!(error.starts_with(word) && error.contains("the shorter"), "{error}");
    at.check(&format!("alice: LOCK.ACQUIRE free alice 60000 -> {word} ..."));
    at.check("EXISTS free => 0");
}

/// A newer server looks for every key in the slot of the running command. If a command ended the
/// lease of a key in another slot, the cooldown of that key would be lost.
#[test]
fn a_pipeline_of_waits_in_a_cluster_keeps_the_cooldowns_of_other_slots() {
    const LOCKS: usize = 300;
    let (server, mut client): (Server, _) = cluster::alone();
    let mut alice = Waiter::asks(&server, "PING");
    for number in 0..LOCKS {
        alice.say(&format!("LOCK.ACQUIRE k{number} alice 1 COOLDOWN 60000"));
        alice.say("LOCK.ACQUIRE turn other 1");
        alice.say("LOCK.ACQUIRE turn alice 1 BLOCK 0");
        alice.say("DEBUG SLEEP 0.002");
    }
    (0..=4 * LOCKS).for_each(|_| drop(alice.reply()));
    assert!((0..LOCKS).all(|number| client.acquire(&format!("k{number}"), "bob", 1_000).is_none()));
}

/// The request deletes the expired key of a `SET NX` lock, and the index then blocks its client.
#[test]
fn a_request_that_a_search_index_has_blocked_can_be_repeated() {
    let trio = Trio::with(&crate::guard::neighbour::beside());
    if !trio.servers[0].version().lets_modules_block_writers() {
        return;
    }
    let mut master = trio.client(0);
    master.say("DEBUG SET-ACTIVE-EXPIRE 0");
    master.say("SET k old PX 1");
    let micros = |master: &mut Client| number(master, "server_time_usec");
    let expired_at = micros(&mut master) + 3_000;
    until("the key has expired", || micros(&mut master) > expired_at);
    let error = master.error_of("LOCK.ACQUIRE k alice 600000");
    assert!(error.starts_with("TRYAGAIN "), "{error}");
    granted(&mut master, "k", "bob");
}
