//! Which servers keep a lease file.

use super::{HOUR_MS, SNAPSHOTS, assert_forgotten};
use crate::support::config::{binary, loadable, module};
use crate::support::ports::free_port;
use crate::support::{Config, Server, catch_up, replica_of};
use std::fs;

#[test]
fn a_replica_has_no_file_until_its_promotion() {
    let master = Server::start();
    let mut replica = replica_of(&master, &[]);
    let token = master.client().acquired("k", "alice", HOUR_MS);
    let mut client = replica.client();
    catch_up(&mut master.client(), &mut client);
    assert_eq!(client.info("redislock_lease_file"), "off");
    assert!(!replica.lease_file().exists());
    client.promote_without_pause();
    client.acquired("other", "bob", HOUR_MS);
    replica.crash();
    assert_forgotten(&mut replica.client(), "k", token);
}

#[test]
fn a_master_keeps_its_file_until_it_has_the_data_of_another_one() {
    let mut server = Server::start();
    let token = server.client().acquired("k", "alice", HOUR_MS);
    let nobody = format!("replicaof 127.0.0.1 {}", free_port());
    server.client().say(&nobody);
    server.kill();
    server.start_once_with(&[&nobody]);
    server.client().say("REPLICAOF NO ONE");
    assert_forgotten(&mut server.client(), "k", token);
}

#[test]
fn a_server_with_confirmed_grants_has_no_file() {
    let mut server = Server::start();
    let token = server.client().acquired("k", "alice", HOUR_MS);
    server.client().say("CONFIG SET redislock.confirm-grants yes");
    assert!(!server.lease_file().exists());
    server.client().say("CONFIG SET redislock.confirm-grants no");
    server.crash();
    assert_forgotten(&mut server.client(), "k", token);
}

#[test]
fn module_load_reads_the_file_at_once() {
    let mut server = Config::new(&binary()).with(&["enable-module-command yes"]).start();
    let load = format!("MODULE LOAD {}", loadable(&module()).display());
    server.client().say(&load);
    let token = server.client().acquired("k", "alice", HOUR_MS);
    server.crash();
    server.client().say(&load);
    assert_forgotten(&mut server.client(), "k", token);
}

#[test]
fn a_start_that_fails_to_load_its_data_leaves_the_file_alone() {
    let mut server = Server::with(&[SNAPSHOTS]);
    let token = server.client().acquired("k", "alice", HOUR_MS);
    server.stop();
    let path = server.directory().join("dump.rdb");
    let snapshot = fs::read(&path).expect("a snapshot");
    fs::write(&path, b"not a snapshot").expect("our own file");
    server.start_and_fail();
    fs::write(&path, snapshot).expect("our own file");
    server.start_again();
    assert!(server.client().is_live("k", token));
}
