//! A promoted replica waits out what it may lack, unless the old master hands over.

use super::{CAUSE, COUNTED, left_ms, pair, refusal, start_without_link};
use crate::support::{Server, Waiter, catch_up, now, pass, replica_of, until};
use std::fs;
use std::time::Duration;

#[test]
fn a_waiter_gets_its_lock_when_the_pause_is_over() {
    let (mut master, replica) = pair(&["redislock.max-ttl-ms 1000"]);
    master.kill();
    let promoted = now();
    replica.client().say("REPLICAOF NO ONE");
    Waiter::asks(&replica, "LOCK.ACQUIRE k bob 1000 BLOCK 0").token();
    assert!(promoted.elapsed().as_millis() >= 10_000);
    until("the log has the end", || replica.log().contains("the quarantine is over"));
}

#[test]
fn the_pause_lets_holders_extend_survives_a_restart_and_names_its_cure() {
    let (mut master, mut replica) = pair(&["appendonly yes"]);
    master.client().acquired("k", "alice", 600_000);
    master.kill();
    let mut client = replica.client();
    client.say("REPLICAOF NO ONE");
    assert!(refusal(&mut client).contains("it has been promoted"));
    assert!((20_000..=39_000).contains(&left_ms(&mut client)));
    assert_eq!(client.number("LOCK.EXTEND k alice 600000"), 1);
    until("the log has the cure", || replica.log().contains("allow-second-holder to yes"));

    replica.crash();
    let mut client = replica.client();
    assert_eq!(client.info(CAUSE), "promotion");
    client.end_quarantine();
    client.acquired("free", "bob", 1_000);
}

#[test]
fn a_planned_failover_ends_the_pause_at_once() {
    let (master, replica) = pair(&[]);
    master.client().acquired("k", "alice", 30_000);
    let began = now();
    master.client().say("FAILOVER");
    let mut client = replica.client();
    client.wait_for("role", "master");
    client.wait_for(CAUSE, "none");
    assert!(began.elapsed().as_secs() < 30, "the pause has run out");
}

/// The old master starts from the snapshot that it has made for its replica, so it gets its own
/// greeting again.
#[test]
fn an_old_master_hands_over_after_its_exit_unless_its_successor_lacks_a_lease() {
    for lacks_lease in [false, true] {
        let (mut master, replica) = pair(&[]);
        let mut client = replica.client();
        master.client().acquired("known", "alice", 600_000);
        client.say("REPLICAOF NO ONE");
        if lacks_lease {
            master.client().acquired("k", "alice", 30_000);
        }
        master.stop();
        master.start_once_with(&[&format!("replicaof 127.0.0.1 {}", replica.port())]);
        client.wait_for(COUNTED, "1");
        catch_up(&mut client, &mut master.client());
        assert_eq!(client.info(CAUSE), if lacks_lease { "promotion" } else { "none" });
    }
}

#[test]
fn an_old_master_hands_over_although_it_first_reads_an_outdated_greeting() {
    let (mut master, replica) = pair(&["save 3600 1"]);
    let other = replica_of(&master, &[]);
    master.client().acquired("k", "alice", 600_000);
    master.stop();
    let mut client = replica.client();
    client.say("REPLICAOF NO ONE");
    other.client().follow(replica.port());
    client.wait_for(COUNTED, "1");
    // The secret of a greeting lasts for ten seconds.
    pass(Duration::from_secs(12));
    master.start_once_with(&[&format!("replicaof 127.0.0.1 {}", replica.port())]);
    client.wait_for(COUNTED, "2");
    catch_up(&mut client, &mut master.client());
    assert_eq!(client.info(CAUSE), "none");
}

#[test]
fn an_empty_server_that_has_had_no_master_is_promoted_without_a_pause() {
    let mut server = Server::start();
    server.kill();
    server.lose_data();
    start_without_link(&mut server);
    server.client().say("REPLICAOF NO ONE");
    server.client().acquired("k", "alice", 1_000);
}

/// Restarts a master without its data, and waits until its replica has synchronized again.
fn crash(master: &mut Server, replica: &Server) {
    master.start_again();
    master.client().wait_for(COUNTED, "1");
    catch_up(&mut master.client(), &mut replica.client());
}

#[test]
fn a_successor_knows_the_forgotten_holds_that_have_not_been_released() {
    let (mut master, replica) = pair(&[]);
    let mut client = master.client();
    (0..1_500).for_each(|number| _ = client.acquired(&format!("k{number}"), "alice", 29_000));
    client.acquired("long", "alice", 600_000);
    client.acquired("released", "alice", 600_000);
    master.kill();
    crash(&mut master, &replica);
    master.client().release("released", "alice");
    master.client().say("FAILOVER");

    let mut client = replica.client();
    client.wait_for("role", "master");
    client.wait_for(CAUSE, "none");
    assert_eq!(client.acquire("long", "bob", 1_000), None);
    client.acquired("released", "bob", 1_000);
}

#[test]
fn a_successor_inherits_the_wait_after_a_crash_unless_an_operator_has_ended_it() {
    for is_ended in [false, true] {
        let (mut master, replica) = pair(&[]);
        master.kill();
        fs::write(master.lease_file(), "damaged").expect("our own file");
        crash(&mut master, &replica);
        if is_ended {
            master.client().end_quarantine();
            // The greeting leaves before the event loop sleeps.
            master.client().say("PING");
            catch_up(&mut master.client(), &mut replica.client());
        }
        master.kill();
        replica.client().say("REPLICAOF NO ONE");
        assert_eq!(replica.client().info(CAUSE), if is_ended { "promotion" } else { "crash" });
    }
}
