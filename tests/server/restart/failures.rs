//! A server that cannot write its lease file grants nothing, says why, and keeps running.

use super::{HOUR_MS, OPT_OUT, assert_forgotten, await_log};
use crate::support::resp::Wire;
use crate::support::{Client, Config, Server, Waiter, catch_up, compile, error_line, until};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;

#[track_caller]
fn assert_refused(error: &str) {
    assert!(error.starts_with("MISCONF redislock cannot write its lease file"), "{error}");
    assert!(error.contains("writable dir") && error.contains(OPT_OUT), "{error}");
}

/// Starts a server to which the permissions of files apply, even if the tests run as root.
fn unprivileged() -> (Server, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a folder");
    let library = compile("tests/server/restart/without_capabilities.c", folder.path());
    (Server::within(&[], &[("LD_PRELOAD", library.to_str().expect("UTF-8"))]), folder)
}

fn set_writable(server: &Server, is_writable: bool) {
    let mode = Permissions::from_mode(if is_writable { 0o700 } else { 0o500 });
    fs::set_permissions(server.directory(), mode).expect("our own folder");
}

fn cut(server: &Server) {
    File::options()
        .write(true)
        .open(server.lease_file())
        .and_then(|it| it.set_len(0))
        .expect("a file");
}

fn await_new_file(server: &Server) {
    until("the file is back", || fs::metadata(server.lease_file()).is_ok_and(|it| it.len() > 0));
    server.client().wait_for("redislock_lease_file", "on");
}

#[test]
fn a_read_only_directory_stops_only_grants_until_one_of_the_cures() {
    let (mut server, _library) = unprivileged();
    let forgotten = server.client().acquired("k", "alice", HOUR_MS);
    server.kill();
    set_writable(&server, false);
    server.start_again();
    let mut client = server.client();
    assert_refused(&client.error_of("LOCK.ACQUIRE free bob 1000 BLOCK 0"));
    assert_eq!(client.info("redislock_lease_file"), "missing");
    client.say("SET data 1");
    await_log(&server, ".leases cannot be used: Permission denied");

    set_writable(&server, true);
    client.wait_for("redislock_lease_file", "on");
    assert_forgotten(&mut client, "k", forgotten);
    await_log(&server, "no longer stops grants");

    server.kill();
    set_writable(&server, false);
    server.start_again();
    server.client().say(&format!("CONFIG SET {OPT_OUT}"));
    server.client().acquired("free", "bob", 1_000);
    set_writable(&server, true);
}

#[test]
fn a_file_that_is_cut_refuses_the_grant_that_finds_it() {
    let (mut server, _library) = unprivileged();
    let mut client = server.client();
    // This replaces the handler of SIGBUS.
    client.say("CONFIG SET crash-log-enabled no");
    let held = client.acquired("held", "alice", HOUR_MS);
    client.acquired("k", "alice", HOUR_MS);
    let mut bob = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 3600000 BLOCK 0");
    set_writable(&server, false);
    cut(&server);
    assert_eq!(client.release("k", "alice"), 1);
    assert_refused(bob.reply().trim_start_matches('-'));
    for request in [
        "ACQUIRE held alice 1000",
        "EXTEND held alice 1000",
        &format!("CHANGE held alice {held} SHARED"),
    ] {
        assert_refused(&client.error_of(&format!("LOCK.{request}")));
    }
    client.say(&format!("LOCK.COMMIT held {held} 2 INCR n"));

    set_writable(&server, true);
    await_new_file(&server);
    client.acquired("k", "carol", 1_000);
    server.assert_healthy();
    server.crash();
    assert_forgotten(&mut server.client(), "held", held);
}

#[test]
fn a_file_that_is_deleted_or_moved_or_cut_comes_back() {
    let mut server = Server::start();
    let token = server.client().acquired("k", "alice", HOUR_MS);
    fs::remove_file(server.lease_file()).expect("a lease file");
    await_new_file(&server);
    fs::rename(server.lease_file(), server.directory().join("moved")).expect("a lease file");
    await_new_file(&server);
    cut(&server);
    await_new_file(&server);
    server.assert_healthy();
    server.crash();
    assert_forgotten(&mut server.client(), "k", token);
}

/// Acquires locks until one is refused. Returns how many were granted.
fn acquire_until_refused(client: &mut Client) -> usize {
    let is_refused = |number: &usize| {
        let reply = client.try_call(&["LOCK.ACQUIRE", &format!("k{number}"), "alice", "3600000"]);
        reply.inspect_err(|error| assert_refused(&error_line(error))).is_err()
    };
    (0..10_000).find(is_refused).expect("the disk is full")
}

/// Starts a server with a small disk, for which a limit for the size of files stands.
fn with_small_disk() -> Server {
    let ignoring_the_signal = ["sh", "-c", r#"trap '' XFSZ; exec "$@""#, "sh"];
    let server = Config::for_tests().under(&ignoring_the_signal).start();
    limit_files(&server, Some(100_000));
    server
}

fn limit_files(server: &Server, bytes: Option<u64>) {
    let limit = Rlimit { current: bytes, maximum: None };
    prlimit(Pid::from_raw(server.pid() as i32), Resource::Fsize, limit).expect("our own process");
}

#[test]
fn a_file_that_has_missed_changes_keeps_no_hold_live() {
    let mut server = with_small_disk();
    let mut client = server.client();
    let released = client.acquired("released", "alice", HOUR_MS);
    let written = client.acquired("written", "bob", HOUR_MS);
    client.say("SAVE");
    acquire_until_refused(&mut client);
    client.release("released", "alice");
    client.say(&format!("LOCK.COMMIT written {written} 2 INCR n"));
    server.crash();
    let mut client = server.client();
    assert!(!client.is_live("released", released));
    assert_forgotten(&mut client, "written", written);
    client.acquired("free", "carol", 1_000);
}

#[test]
fn a_replica_that_is_promoted_on_a_full_disk_does_not_start_as_a_new_server() {
    let master = Server::start();
    let mut replica = with_small_disk();
    let mut client = replica.client();
    client.follow(master.port());
    client.wait_for_link();
    master.client().acquired("k", "alice", HOUR_MS);
    catch_up(&mut master.client(), &mut client);
    limit_files(&replica, Some(0));
    client.say("REPLICAOF NO ONE");
    assert_eq!(client.info("redislock_lease_file"), "missing");
    replica.crash();
    let error = replica.client().error_of("LOCK.ACQUIRE k bob 1000");
    assert!(error.starts_with("QUARANTINE "), "{error}");
}

#[test]
fn no_token_counts_while_the_server_cannot_read_its_file() {
    let (mut server, _library) = unprivileged();
    let mut client = server.client();
    let released = client.acquired("k", "alice", HOUR_MS);
    client.say("SAVE");
    client.release("k", "alice");
    server.kill();
    let path = server.lease_file();
    let set_mode = |mode| fs::set_permissions(&path, Permissions::from_mode(mode)).expect("a file");
    set_mode(0);
    server.start_again();
    let mut client = server.client();
    for request in ["FENCE k TOKEN", "GUARD k TOKEN GET n", "COMMIT k TOKEN 2 INCR n"] {
        let request = request.replace("TOKEN", &released.to_string());
        assert_refused(&client.error_of(&format!("LOCK.{request}")));
    }
    set_mode(0o600);
    client.wait_for("redislock_lease_file", "on");
    assert!(!client.is_live("k", released));
}

#[test]
fn a_full_disk_stops_grants_until_it_has_space() {
    let mut server = with_small_disk();
    let mut client = server.client();
    let granted = acquire_until_refused(&mut client);
    assert_eq!(client.release("k0", "alice"), 1);
    await_log(&server, "File too large");

    limit_files(&server, None);
    client.wait_for("redislock_lease_file", "on");
    client.acquired(&format!("k{granted}"), "bob", HOUR_MS);
    server.assert_healthy();
    server.crash();
    assert_eq!(server.client().info("redislock_forgotten"), granted.to_string());
}

#[test]
fn a_child_process_neither_changes_the_file_nor_delays_the_next_start() {
    let mut server = Server::with(&["rdb-key-save-delay 5000000"]);
    let mut client = server.client();
    let token = client.acquired("k", "alice", HOUR_MS);
    // The debugger runs a script in a child process, and discards its changes.
    let mut debugger = Wire::connect(server.port());
    debugger.send(b"SCRIPT DEBUG YES\r\n").expect("the server listens");
    debugger.reply().expect("OK");
    debugger
        .send(b"EVAL \"return redis.call('LOCK.RELEASE','k','alice')\" 0\r\n")
        .expect("it listens");
    debugger.reply().expect("the first line");
    debugger.send(b"*1\r\n$8\r\ncontinue\r\n").expect("the child listens");
    debugger.reply().expect("the end of the session");
    assert_eq!(debugger.reply().expect("the script's reply"), "1");
    client.insist("BGSAVE");
    server.crash();
    assert_eq!(server.client().info("redislock_lease_file"), "on");
    assert_forgotten(&mut server.client(), "k", token);
}

#[test]
fn servers_with_different_ports_can_share_a_directory() {
    let mut first = Server::start();
    let mut second = Server::with(&[&format!("dir {}", first.directory().display())]);
    let tokens =
        [&first, &second].map(|it| it.client().acquired(&it.port().to_string(), "alice", HOUR_MS));
    first.kill();
    second.crash();
    first.start_again();
    for (server, token) in [first, second].iter().zip(tokens) {
        assert_eq!(server.client().info("redislock_forgotten"), "1");
        assert_forgotten(&mut server.client(), &server.port().to_string(), token);
    }
}

/// Two addresses of one machine can have the same port. This test moves the first server away.
#[test]
fn a_second_server_with_the_same_port_number_leaves_the_file_alone() {
    let first = Server::start();
    let mut on_first = first.client();
    on_first.acquired("k", "alice", HOUR_MS);
    on_first.say("CONFIG SET bind 127.0.0.2");
    let config = Config::for_tests().with(&[&format!("dir {}", first.directory().display())]);
    let second = config.port(first.port()).start();
    let mut on_second = second.client();
    assert_refused(&on_second.error_of("LOCK.ACQUIRE other bob 1000"));
    await_log(&second, "another server with the same port number");
    on_second.say(&format!("CONFIG SET {OPT_OUT}"));
    assert!(first.lease_file().exists());
    on_first.acquired("other", "alice", HOUR_MS);
}
