//! Answers and notes reach the master in existing deployments without a change of their settings,
//! and leave no trace.

use super::group::{CLUSTER, LEASE_MS, Node, certificates, form_cluster, join, two_channels};
use crate::support::{Server, Version};
use std::path::Path;

const USER: [&str; 3] =
    ["user copy on >secret +psync +replconf +ping", "masteruser copy", "masterauth secret"];

/// The keys of enough locks for three pages of notes.
fn keys() -> impl Iterator<Item = String> {
    (0..40).map(|number| format!("{{foo}}{number:08000}"))
}

fn settings(node: &mut Node) -> Vec<String> {
    let mut all = node.admin.texts("CONFIG GET tls-*");
    all = all.chunks(2).map(|pair| pair.join(" ")).collect();
    all.sort();
    all
}

/// Promotes a replica that has missed some locks. Only the notes of the other replica have them.
fn fail_over(settings_of_all: &[&str], certificates: Option<&Path>) {
    let mut nodes = [(); 3].map(|()| Node::new(settings_of_all, certificates));
    let before = nodes.each_mut().map(settings);
    if nodes[0].is_cluster() {
        form_cluster(&mut nodes);
    }
    for node in nodes.iter_mut().filter(|_| settings_of_all.contains(&"masterauth secret")) {
        let password = if settings_of_all.contains(&USER[0]) { "other" } else { "secret" };
        node.admin.say(&format!("CONFIG SET requirepass {password}"));
    }
    join(&mut nodes);
    let [old, new, other] = &mut nodes;

    old.leave_behind(new);
    for key in keys() {
        old.acquired(&key, "alice");
    }
    // The master logs the frozen replica after a second. A busy machine can take that long.
    old.assert_no_trace_but(&["a replica is late", "no replica stops commits"]);
    old.server.kill();
    new.server.signal("CONT");
    assert_eq!(new.admin.info("redislock_locks"), "0");

    new.take_over(other);
    new.is_ready();
    new.acquired("foo", "bob");
    assert!(keys().all(|key| new.admin.acquire(&key, "bob", LEASE_MS).is_none()));
    other.is_cleared();
    new.reaches("redislock_one_holder", "only one replica");
    other.reaches("redislock_one_holder", "ok");
    for (node, before) in nodes.iter_mut().zip(before).skip(1) {
        node.assert_no_trace();
        assert_eq!(settings(node), before);
    }
}

fn fail_over_with_tls(settings: &[&str]) {
    if let Some(folder) = certificates() {
        fail_over(settings, Some(folder.path()));
    }
}

#[test]
fn with_a_password_and_swapdb() {
    let swapdb = ["repl-diskless-sync yes", "repl-diskless-load swapdb"];
    fail_over(&[&swapdb[..], &["masterauth secret"]].concat(), None);
}

#[test]
fn with_two_channels_for_replication() {
    if let Some(line) = two_channels() {
        fail_over(&[&line, "repl-diskless-sync yes", "masterauth secret"], None);
    }
}

#[test]
fn with_tls_and_io_threads_and_a_user_that_can_only_replicate() {
    let threads = ["io-threads 2", "io-threads-do-reads yes"];
    fail_over_with_tls(&[&USER[..], &threads, &["tls-replication yes"]].concat());
}

#[test]
fn with_tls_cluster_outside_of_a_cluster() {
    fail_over_with_tls(&["tls-replication yes", "tls-cluster yes"]);
}

#[test]
fn in_a_cluster_with_tls_and_a_user_that_can_only_replicate() {
    fail_over_with_tls(
        &[&CLUSTER[..], &USER, &["tls-replication yes", "tls-cluster yes"]].concat(),
    );
}

fn in_a_cluster_with_only(tls: &str) {
    if !Version::of(&mut Server::start().client()).announces_both_ports() {
        return eprintln!("skipped: this server cannot replicate in a cluster with only {tls}");
    }
    fail_over_with_tls(&[&CLUSTER[..], &[tls]].concat());
}

#[test]
fn in_a_cluster_with_tls_only_for_replication() {
    in_a_cluster_with_only("tls-replication yes");
}

#[test]
fn in_a_cluster_with_tls_only_for_the_bus() {
    in_a_cluster_with_only("tls-cluster yes");
}
