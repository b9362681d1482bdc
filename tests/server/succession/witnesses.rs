//! A master that may have been replaced stops by itself.

use super::{CAUSE, COUNTED, WATCHED_BY, pair, refusal, sentinel_of, watched_pair};
use crate::support::{Config, Server, cluster, config, pass, replica_of, until};
use std::time::Duration;

#[test]
fn a_master_without_its_replica_and_sentinel_stops_until_they_return() {
    let (mut master, replica, sentinel) = watched_pair(&[]);
    let mut client = master.client();
    let token = client.acquired("k", "alice", 600_000);
    replica.signal("STOP");
    drop(sentinel);
    client.wait_for(CAUSE, "witnesses");
    assert!(refusal(&mut client).contains("allow-second-holder to yes, and then to no"));
    for line in
        ["EXTEND k alice 1000", "GUARD k TOKEN SET a 1", "COMMIT k TOKEN REPLICAS 0 2 GET a"]
    {
        let error = client.error_of(&format!("LOCK.{}", line.replace("TOKEN", &token.to_string())));
        assert!(error.starts_with("QUARANTINE "), "{line}: {error}");
    }
    client.say(&format!("LOCK.GUARD k {token} GET a"));
    until("the log has the stop", || master.log().contains("this master may have been replaced"));

    master.crash();
    refusal(&mut master.client());
    replica.signal("CONT");
    master.client().wait_for(CAUSE, "none");
}

#[test]
fn an_operator_can_end_the_stop_for_good() {
    let (mut master, mut replica, sentinel) = watched_pair(&[]);
    replica.kill();
    drop(sentinel);
    master.client().wait_for(CAUSE, "witnesses");
    master.client().end_quarantine();
    assert_eq!(master.client().info(WATCHED_BY), "nobody");
    master.stop();
    master.start_again();
    master.client().acquired("k", "alice", 600_000);
}

#[test]
fn a_master_goes_on_without_its_replica_if_it_has_a_sentinel_or_has_never_had_one() {
    let (watched, mut first, _sentinel) = watched_pair(&[]);
    let (unwatched, mut second) = pair(&[]);
    first.kill();
    second.kill();
    pass(Duration::from_secs(7));
    for master in [watched, unwatched] {
        master.client().wait_for(COUNTED, "0");
        master.client().wait_for(CAUSE, "none");
        master.client().acquired("k", "alice", 600_000);
    }
}

#[test]
fn a_renamed_command_does_not_hide_the_sentinels() {
    let renamed = ["CLIENT", "PUBSUB", "ROLE"].map(|it| format!("rename-command {it} X{it}"));
    let (master, mut replica) = pair(&renamed.each_ref().map(String::as_str));
    let _sentinel = sentinel_of(&master, &["sentinel rename-command mymaster CLIENT XCLIENT"]);
    let mut client = master.client();
    client.wait_for(WATCHED_BY, "unnamed-sentinels");
    client.wait_for(CAUSE, "none");
    client.acquired("k", "alice", 600_000);
    replica.kill();
    client.wait_for(CAUSE, "witnesses");
    assert!(refusal(&mut client).contains("CLIENT LIST"));
}

#[test]
fn a_master_watches_its_group_after_module_load() {
    let bare = Config::new(&config::binary());
    let bare = bare.with(&["enable-module-command yes", "repl-diskless-sync-delay 0"]);
    let [master, replica] = [(); 2].map(|()| bare.start());
    replica.client().follow(master.port());
    replica.client().wait_for_link();
    let _sentinel = sentinel_of(&master, &[]);
    for server in [&replica, &master] {
        server.client().say(&format!("MODULE LOAD {}", config::module().display()));
    }
    master.client().wait_for(WATCHED_BY, "sentinels");
    master.client().wait_for(COUNTED, "1");
}

#[test]
fn a_listener_to_the_sentinels_causes_few_lists_of_all_clients() {
    let master = Server::start();
    let _replica = replica_of(&master, &[]);
    let mut listener = master.client();
    listener.say("SUBSCRIBE __sentinel__:hello");
    pass(Duration::from_secs(8));
    let stats = master.client().info("cmdstat_client|list");
    let calls = stats.split([',', '=']).nth(1).and_then(|it| it.parse::<u32>().ok());
    assert!(calls.is_some_and(|calls| calls <= 5), "{stats}");
}

#[test]
fn a_cluster_watches_only_a_master_with_a_replica() {
    let (alone, mut client) = cluster::alone();
    client.wait_for(WATCHED_BY, "nobody");
    drop(alone);
    let (master, _replica) = cluster::pair();
    master.client().wait_for(WATCHED_BY, "cluster");
}
