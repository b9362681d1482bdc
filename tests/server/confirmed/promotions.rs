//! A promoted replica grants locks as soon as the other replica follows it.

use super::{SETTINGS, Trio, confirmed, granted};
use crate::support::{Client, Server, Stream, eventually, in_a_row, now, replica_of, until};

fn refusal(client: &mut Client) -> String {
    client.error_of("LOCK.ACQUIRE probe prober 1000")
}

#[test]
fn a_new_master_grants_as_soon_as_the_other_replica_follows_it() {
    let mut trio = Trio::start();
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE held alice 60000");
    trio.servers[0].kill();
    let mut master = trio.promote(1);
    trio.follow(2, 1);
    let later = granted(&mut master, "free", "bob");
    assert!(later > token);
    assert_eq!(master.acquire("held", "bob", 1_000), None, "the confirmed lock is known");
    assert_eq!(confirmed(&mut master, "LOCK.EXTEND held alice 60000"), 1);
}

#[test]
fn a_promoted_replica_alone_grants_nothing() {
    let mut trio = Trio::start();
    trio.servers[0].kill();
    let mut master = trio.promote(1);
    let error = refusal(&mut master);
    assert!(error.starts_with("NOREPLICAS ") || error.starts_with("QUARANTINE "), "{error}");
    assert_eq!(master.info("redislock_quarantine_cause"), "doubt");
}

#[test]
fn a_new_master_keeps_the_holds_of_sessions() {
    let mut trio = Trio::start();
    let mut alice = trio.client(0);
    confirmed(&mut alice, "LOCK.ACQUIRE k alice 60000 SESSION");
    trio.servers[0].kill();
    let mut master = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut master, "other", "bob");
    assert_eq!(master.acquire("k", "bob", 1_000), None);
}

#[test]
fn the_restart_of_one_replica_stops_nothing() {
    let mut trio = Trio::start();
    let mut master = trio.client(0);
    let mut keys = (0..).map(|number| format!("k{number}"));
    in_a_row(3, "no request is refused during a restart", || {
        trio.servers[2].crash();
        trio.wait_for_replicas(0, 1);
        let followed = now();
        trio.follow(2, 0);
        let mut replica = trio.client(2);
        let mut refusals = 0;
        until("the replica has its all-clear", || {
            // The doubt is short, so the requests follow each other without a break.
            for key in keys.by_ref().take(50) {
                match master.try_call(&["LOCK.ACQUIRE", &key, "alice", "1000"]) {
                    Ok(reply) => assert_ne!(reply, redis::Value::Nil),
                    Err(error) => {
                        // Only a doubt or a confirmation that takes a second explains a refusal.
                        assert!(followed.elapsed().as_millis() >= 1_000, "{error}");
                        refusals += 1;
                    }
                }
            }
            replica.info("redislock_gap_left_ms") == "0"
        });
        refusals == 0
    });
}

/// With three replicas, two of them can have missed a grant that the third one has confirmed.
#[test]
fn with_three_replicas_a_master_grants_nothing_and_says_why() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let third = crate::support::replica_of(&trio.servers[0], &SETTINGS);
    trio.wait_for_replicas(0, 3);
    eventually("INFO names the reason", || {
        (master.info("redislock_one_holder") == "more than two replicas").then_some(())
    });
    let error = refusal(&mut master);
    assert!(error.starts_with("QUARANTINE ") && error.contains("until one leaves"), "{error}");
    assert_eq!(master.info("redislock_quarantine_cause"), "replicas");
    drop(third);
    granted(&mut master, "probe", "prober");
    eventually("all is well", || (master.info("redislock_one_holder") == "ok").then_some(()));
}

/// The old master is alive, and its second replica follows the new master.
#[test]
fn an_old_master_without_replicas_grants_nothing() {
    let trio = Trio::start();
    let mut old = trio.client(0);
    let mut new = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut new, "k", "alice");
    let error = old.error_of("LOCK.ACQUIRE k bob 30000");
    assert!(error.starts_with("NOREPLICAS "), "{error}");
}

/// The new master becomes a replica of the old master again. Its report must not confirm a grant
/// that is still withheld on the old master.
#[test]
fn a_joined_server_does_not_confirm_a_grant_that_waits() {
    let trio = Trio::start();
    let mut old = trio.client(0);
    let mut new = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut new, "k", "alice");
    let mut bob = crate::support::Waiter::asks(&trio.servers[0], "LOCK.ACQUIRE k bob 30000");
    trio.follow(1, 0);
    let reply = bob.reply();
    assert!(!reply.starts_with(':'), "{reply}");
    granted(&mut old, "probe", "prober");
    assert_eq!(old.acquire("k", "carol", 30_000), None);
}

#[test]
fn a_question_leaves_a_users_key_of_the_same_name_alone() {
    let server = Server::with(&SETTINGS);
    let mut master = server.client();
    master.say("SET {redislock}:0 mine");
    let mut stream = Stream::of(server.port());
    let question = eventually("the question", || {
        stream.heard(&mut master).into_iter().find(|command| command.starts_with("LOCK._END"))
    });
    assert_eq!(question, "LOCK._END {redislock}:0 1");
    drop(stream);

    let replicas = [(); 2].map(|()| replica_of(&server, &SETTINGS));
    until("the replicas have answered", || master.info("redislock_quarantine_cause") == "none");
    for server in replicas.iter().chain([&server]) {
        assert_eq!(server.client().text("GET {redislock}:0"), "mine");
        assert!(!server.log().contains("CRITICAL"));
    }
}
