//! A replica that exits cleanly tells its master, which then expects it no more.

use super::{CAUSE, COUNTED, WATCHED_BY, refusal, sentinel_of, start_without_link, watched_pair};
use crate::support::{Server, replica_of, until};

#[test]
fn a_master_whose_last_replica_has_said_goodbye_needs_no_sentinel() {
    let master = Server::with(&["user copier on >secret +psync +replconf +ping"]);
    let mut replica = replica_of(&master, &["masteruser copier", "masterauth secret"]);
    let _sentinel = sentinel_of(&master, &[]);
    let mut client = master.client();
    client.wait_for(COUNTED, "1");
    client.wait_for(WATCHED_BY, "sentinels");
    replica.stop();
    client.wait_for(WATCHED_BY, "nobody");
    assert_eq!(client.info(COUNTED), "0");
    assert_eq!(client.say("ACL LOG"), redis::Value::Array(Vec::new()));
}

#[test]
fn a_replica_that_sentinel_promotes_after_its_goodbye_waits_for_the_old_master() {
    let (master, mut replica, _sentinel) = watched_pair(&[]);
    replica.stop();
    start_without_link(&mut replica);
    let mut listener = replica.client();
    listener.say("SUBSCRIBE __sentinel__:hello");
    let mut client = replica.client();
    client.say("REPLICAOF NO ONE");
    assert_eq!(client.info(CAUSE), "old-master");
    assert!(refusal(&mut client).contains("until that server follows it"));
    until("the log has the stop", || replica.log().contains("promoted after a clean exit"));

    // Without this file, the server does not wait for the listener, and shows only its pause.
    replica.kill();
    std::fs::remove_file(replica.lease_file().with_extension("peers")).expect("our own file");
    replica.start_again();
    let mut client = replica.client();
    assert_eq!(client.info(CAUSE), "old-master");
    master.client().follow(replica.port());
    client.wait_for(CAUSE, "promotion");
}

#[test]
fn a_link_ends_the_promise_of_a_goodbye() {
    let (mut master, mut replica, _sentinel) = watched_pair(&[]);
    replica.stop();
    replica.start_once_with(&[&format!("replicaof 127.0.0.1 {}", master.port())]);
    master.client().wait_for(COUNTED, "1");
    master.kill();
    let mut listener = replica.client();
    listener.say("SUBSCRIBE __sentinel__:hello");
    replica.client().say("REPLICAOF NO ONE");
    assert_eq!(replica.client().info(CAUSE), "promotion");
}
