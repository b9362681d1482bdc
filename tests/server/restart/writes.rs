//! A hold does not outlive its lost writes.

use super::{AOF, HOUR_MS, SNAPSHOTS, assert_forgotten};
use crate::support::{Client, Server, catch_up, replica_of};

const WRITES: [&str; 3] = [
    "LOCK.GUARD k TOKEN INCR n",
    "LOCK.COMMIT k TOKEN 2 INCR n",
    "EVAL assert(redis.call('LOCK.FENCE',KEYS[1],ARGV[1])==1);redis.call('INCR',KEYS[2]) 2 k n TOKEN",
];

fn send(client: &mut Client, command: &str, token: i64) {
    client.say(&command.replace("TOKEN", &token.to_string()));
}

#[test]
fn a_hold_that_has_written_since_the_snapshot_is_forgotten() {
    for write in WRITES {
        let mut server = Server::with(&[SNAPSHOTS]);
        let mut client = server.client();
        let token = client.number("LOCK.MACQUIRE 2 k sibling alice 3600000");
        let bystander = client.acquired("other", "bob", HOUR_MS);
        send(&mut client, write, token);
        client.say("SAVE");
        send(&mut client, write, token);
        server.crash();
        let mut client = server.client();
        assert_eq!(client.text("GET n"), "1", "{write}");
        assert!(client.is_live("other", bystander), "{write}");
        server.crash();
        for key in ["k", "sibling"] {
            assert_forgotten(&mut server.client(), key, token);
        }
    }
}

#[test]
fn a_hold_whose_writes_are_saved_is_kept() {
    for write in WRITES {
        let mut server = Server::with(&[SNAPSHOTS]);
        let mut client = server.client();
        let token = client.acquired("k", "alice", HOUR_MS);
        send(&mut client, write, token);
        client.say("SAVE");
        for read in
            ["LOCK.GUARD k TOKEN GET n", "LOCK.COMMIT k TOKEN 2 GET n", "LOCK.FENCE k TOKEN"]
        {
            send(&mut client, read, token);
        }
        for _ in 0..2 {
            server.crash();
            assert!(server.client().is_live("k", token), "{write}");
        }
    }
}

#[test]
fn a_shutdown_without_a_snapshot_loses_writes_too() {
    let mut server = Server::start();
    let mut client = server.client();
    let token = client.acquired("k", "alice", HOUR_MS);
    client.say("SAVE");
    send(&mut client, WRITES[0], token);
    server.stop();
    server.start_again();
    assert_forgotten(&mut server.client(), "k", token);
}

#[test]
fn with_an_aof_a_holder_keeps_its_writes_and_its_lock() {
    let mut server = Server::with(&[AOF, "appendfsync always"]);
    let token = server.client().acquired("k", "alice", HOUR_MS);
    for (count, write) in (1..).zip(WRITES) {
        send(&mut server.client(), write, token);
        server.crash();
        assert_eq!(server.client().text("GET n"), count.to_string());
        assert!(server.client().is_live("k", token), "{write}");
    }
}

#[test]
fn a_promoted_replica_does_not_trust_its_earlier_snapshot() {
    let master = Server::start();
    let mut replica = replica_of(&master, &[]);
    let (mut on_master, mut on_replica) = (master.client(), replica.client());
    let token = on_master.acquired("k", "alice", HOUR_MS);
    catch_up(&mut on_master, &mut on_replica);
    on_replica.say("SAVE");
    send(&mut on_master, WRITES[1], token);
    catch_up(&mut on_master, &mut on_replica);
    on_replica.say("REPLICAOF NO ONE");
    replica.crash();
    assert_forgotten(&mut replica.client(), "k", token);
}

#[test]
fn a_failback_does_not_make_an_earlier_snapshot_seem_complete() {
    let mut first = Server::start();
    let second = replica_of(&first, &[]);
    let (mut on_first, mut on_second) = (first.client(), second.client());
    let token = on_first.acquired("k", "alice", HOUR_MS);
    send(&mut on_first, WRITES[0], token);
    send(&mut on_first, WRITES[0], token);
    on_first.say("SAVE");
    catch_up(&mut on_first, &mut on_second);
    on_second.say("REPLICAOF NO ONE");
    on_first.follow(second.port());
    on_first.wait_for_link();
    on_second.say("LOCK.EXTEND k alice 3600000");
    send(&mut on_second, WRITES[0], token);
    catch_up(&mut on_second, &mut on_first);
    on_first.say("REPLICAOF NO ONE");
    first.crash();
    assert_forgotten(&mut first.client(), "k", token);
}
