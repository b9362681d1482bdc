//! A server that cannot keep the promise of one holder says why, and neither grants nor confirms.

use super::group::{Node, certificates};
use super::{Trio, confirmed};
use crate::support::server::free_port;
use crate::support::{Server, Stream, eventually, until};

const VERDICT: &str = "redislock_one_holder";

fn assert_says(server: &Server, reason: &str) {
    server.client().wait_for(VERDICT, reason);
}

fn assert_logs(server: &Server, reason: &str) {
    assert_says(server, reason);
    until(reason, || server.log().contains(&format!("nothing, because {reason}")));
}

#[test]
fn a_master_refuses_and_names_each_setting_that_breaks_the_promise() {
    let eviction = ["maxmemory 1gb", "maxmemory-policy allkeys-lru", "rename-command CONFIG \"\""];
    for (settings, reason) in [
        (&eviction[..], "maxmemory-policy can evict locks"),
        (&["maxmemory 1gb", "replica-ignore-maxmemory no"], "replica-ignore-maxmemory is no"),
        (&["cluster-enabled yes"], "cluster-allow-replica-migration is yes"),
        (&["rename-command ROLE other"], "ROLE has been renamed"),
        (&["rename-command MIGRATE other"], "MIGRATE has been renamed"),
        (&["rename-command CONFIG other"], "CONFIG has been renamed"),
    ] {
        let server = Server::with(&[&super::SETTINGS[..], settings].concat());
        assert_logs(&server, reason);
        let mut client = server.client();
        if settings == ["cluster-enabled yes"] {
            client.say("CLUSTER ADDSLOTSRANGE 0 16383");
            until("the cluster is up", || client.try_call(&["GET", "k"]).is_ok());
        }
        let error = client.error_of("LOCK.ACQUIRE k alice 1000");
        assert!(error.starts_with("MISCONF ") && error.contains(reason), "{error}");
    }
}

#[test]
fn a_master_needs_two_replicas_and_a_replica_must_have_none() {
    let [mut master, mut replica, mut other, mut fourth] = [(); 4].map(|()| Node::with(&[]));
    master.reaches(VERDICT, "no replica");
    replica.follow(&mut master);
    other.follow(&mut master);
    master.reaches(VERDICT, "ok");
    replica.reaches(VERDICT, "ok");
    other.server.kill();
    master.reaches(VERDICT, "only one replica");
    fourth.follow(&mut replica);
    assert_logs(&replica.server, "this replica has a replica");
    replica.server.kill();
    master.reaches(VERDICT, "no replica");
}

#[test]
fn a_master_stops_at_once_for_a_new_setting_and_goes_on_after_the_cure() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    confirmed(&mut master, "LOCK.ACQUIRE k alice 600000");
    master.say("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru");
    assert!(master.error_of("LOCK.EXTEND k alice 600000").starts_with("MISCONF "));
    master.say("CONFIG SET maxmemory-policy noeviction");
    assert_eq!(confirmed(&mut master, "LOCK.EXTEND k alice 600000"), 1);
}

#[test]
fn a_writable_replica_confirms_nothing() {
    let mut trio = Trio::start();
    trio.servers[2].kill();
    let mut master = trio.client(0);
    trio.client(1).say("CONFIG SET replica-read-only no");
    assert_logs(&trio.servers[1], "replica-read-only is no");
    master.wait_for(VERDICT, "a replica does not confirm");
    master.wait_for("redislock_quarantine_cause", "none");
    assert!(master.error_of("LOCK.ACQUIRE k alice 1000").starts_with("NOREPLICAS "));
    trio.client(1).say("CONFIG SET replica-read-only yes");
    confirmed(&mut master, "LOCK.ACQUIRE k alice 1000");
}

#[test]
fn only_a_group_with_an_aof_takes_a_write_that_waits() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    let token = confirmed(&mut master, "LOCK.ACQUIRE k alice 600000");
    let writes =
        [format!("LOCK.COMMIT k {token} 2 INCR n"), format!("LOCK.GUARD k {token} INCR n")];
    for write in &writes {
        let error = master.error_of(write);
        assert!(error.contains("has run nothing") && error.contains("appendonly yes"), "{error}");
    }
    master.say(&format!("LOCK.COMMIT k {token} 2 GET n"));
    master.say(&format!("LOCK.COMMIT k {token} REPLICAS 0 2 INCR n"));
    master.say("CONFIG SET appendonly yes");
    master.wait_for("aof_rewrite_in_progress", "0");
    assert_eq!(master.number(&writes[1]), 2);
}

#[test]
fn a_replica_says_so_while_it_cannot_reach_the_port_of_its_master() {
    let mut master = Node::with(&[]);
    let mut replica = Node::with(&[]);
    master.end_gap();
    replica.end_gap();
    replica.follow(&mut master);
    master.is_ready();
    // The replication link stays open. Each new stream makes the master send a question.
    let port = free_port();
    master.admin.say(&format!("CONFIG SET port {port}"));
    master.admin.say("CLIENT KILL TYPE normal");
    let _stream = Stream::of(port);
    assert_says(&replica.server, "answers do not reach the master");
    assert!(replica.server.log().contains("may not have received an answer: IOERR"));

    master.admin.say(&format!("CONFIG SET port {}", master.server.port()));
    let _stream = Stream::of(master.server.port());
    replica.reaches(VERDICT, "ok");
}

#[test]
fn a_late_answer_is_no_lasting_fault() {
    let mut master = Node::with(&[]);
    let mut replica = Node::with(&[]);
    // Two servers without a gap end the doubt, so the master asks only once for each new replica.
    [&mut master, &mut replica].into_iter().for_each(Node::end_gap);
    replica.follow(&mut master);
    master.is_ready();
    replica.server.signal("STOP");
    let mut stream = Stream::of(master.server.port());
    eventually("a question", || stream.command().contains(&b"RECOVER".into()).then_some(()));
    drop(stream);
    master.reaches("connected_slaves", "1");
    master.server.signal("STOP");
    replica.server.signal("CONT");
    assert_says(&replica.server, "answers do not reach the master");
    master.server.signal("CONT");
    replica.reaches(VERDICT, "ok");
}

/// A replica changes `tls-cluster` for an answer, and the server then reads the certificates again.
#[test]
fn a_replica_says_so_if_its_certificate_is_gone() {
    let Some(folder) = certificates() else { return };
    let [mut master, mut replica] =
        [(); 2].map(|()| Node::new(&["tls-replication yes"], Some(folder.path())));
    std::fs::remove_file(folder.path().join("certificate.pem")).expect("our own file");
    replica.follow(&mut master);
    assert_says(&replica.server, "answers do not reach the master");
    assert_eq!(replica.admin.texts("CONFIG GET tls-cluster"), ["tls-cluster", "no"]);
    let log = replica.server.log();
    assert!(log.contains("'tls-cluster') - Unable to update TLS"), "{log}");
}

/// The error for an unknown command repeats its arguments.
#[test]
fn the_password_reaches_no_log_if_a_command_of_the_answer_is_renamed() {
    const PASSWORD: &str = "open-sesame";
    for command in ["MIGRATE", "AUTH"] {
        let renamed = format!("rename-command {command} other");
        let [mut master, mut replica] = [(); 2].map(|()| Node::with(&[&renamed, "loglevel debug"]));
        // The AUTH command may be renamed, so the replica opens its link before it gets a password.
        replica.follow(&mut master);
        replica.reaches("master_link_status", "up");
        replica.admin.say(&format!("CONFIG SET masterauth {PASSWORD}"));
        let failures = || replica.server.log().matches("may not have received an answer").count();
        let before = failures();
        let _stream = Stream::of(master.server.port());
        until("the replica logs a failure", || failures() > before);
        for node in [master, replica] {
            assert!(!node.server.log().contains(PASSWORD), "{command}");
        }
    }
}
