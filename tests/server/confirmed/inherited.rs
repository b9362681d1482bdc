//! Rule 8: a member of a group does not lose the setting by a restart.

use super::{OFF, SETTINGS, Trio, assert_kept, confirmed, shut_down, switch};
use crate::support::{Server, catch_up, eventually, in_repository, replica_of, until};
use std::fs;

const CURE: &str = "has been in a group. If it now runs alone, set it to no";

/// Starts a server that has ended, with `lines` in place of its line for confirmed grants.
fn start_with(server: &mut Server, lines: &str) {
    let conf = fs::read_to_string(server.conf_path()).expect("our own file");
    assert!(conf.contains(SETTINGS[0]), "{conf}");
    fs::write(server.conf_path(), conf.replace(SETTINGS[0], lines)).expect("our own file");
    assert_eq!(server.start_on_file_or_end(), None);
}

fn setting(server: &Server) -> String {
    server.client().texts("CONFIG GET redislock.confirm-grants").remove(1)
}

#[test]
fn a_master_without_the_line_keeps_its_locks_after_a_stop_or_a_crash() {
    for end in [shut_down, Server::kill] {
        let mut trio = Trio::start();
        let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
        trio.catch_up();
        end(&mut trio.servers[0]);
        start_with(&mut trio.servers[0], "");
        assert_eq!(setting(&trio.servers[0]), "yes");
        assert!(trio.servers[0].log().contains("is not set, but stays on"));
        assert_kept(&mut trio.client(0), "k", token);
    }
}

#[test]
fn the_shipped_redis_conf_does_not_switch_it_off() {
    let shipped = fs::read_to_string(in_repository("redis.conf")).expect("text");
    let lines = Vec::from_iter(shipped.lines().filter(|line| line.starts_with("redislock.")));
    let mut trio = Trio::start();
    shut_down(&mut trio.servers[1]);
    start_with(&mut trio.servers[1], &lines.join("\n"));
    assert_eq!(setting(&trio.servers[1]), "yes");
}

#[test]
fn an_explicit_no_wins_and_config_rewrite_writes_the_missing_line() {
    let mut trio = Trio::start();
    switch(&mut trio.client(2), "no");
    trio.servers.iter_mut().rev().for_each(shut_down);
    let [missing, explicit, switched] = &mut trio.servers[..] else { panic!("three servers") };
    start_with(missing, "");
    start_with(explicit, OFF);
    start_with(switched, "");
    assert_eq!([&*missing, explicit, switched].map(setting), ["yes", "no", "no"]);
    assert!(explicit.log().contains("is no, so this server leaves its group"));

    for server in [&*missing, switched] {
        server.client().say("CONFIG REWRITE");
    }
    let conf = |server: &Server| fs::read_to_string(server.conf_path()).expect("our own file");
    assert!(conf(missing).contains(SETTINGS[0]), "{}", conf(missing));
    // A line with `no` would win at a restart after a later CONFIG SET.
    assert!(!conf(switched).contains("confirm-grants"), "{}", conf(switched));
}

#[test]
fn a_replica_adopts_the_setting_unless_it_has_an_explicit_no() {
    let master = Server::with(&SETTINGS);
    let [missing, explicit] = [&[][..], &[OFF]].map(|lines| replica_of(&master, lines));
    until("the replica adopts it", || setting(&missing) == "yes");
    assert!(missing.log().contains("is now on, as on the master"));
    catch_up(&mut master.client(), &mut explicit.client());
    assert_eq!(setting(&explicit), "no");

    for value in ["no", "yes"] {
        switch(&mut master.client(), value);
        until("the replica follows", || setting(&missing) == value);
    }

    switch(&mut missing.client(), "no");
    let _third = replica_of(&master, &[]);
    catch_up(&mut master.client(), &mut missing.client());
    assert_eq!(setting(&missing), "no");
}

#[test]
fn a_server_that_runs_alone_names_the_cure() {
    let mut trio = Trio::start();
    trio.servers.iter_mut().rev().for_each(shut_down);
    start_with(&mut trio.servers[0], "");
    let mut client = trio.client(0);
    // In the first second of a doubt, a request waits for a replica instead.
    let error = eventually("a lasting refusal", || {
        let error = client.error_of("LOCK.ACQUIRE k alice 1000");
        assert!(error.contains(CURE), "{error}");
        error.starts_with("QUARANTINE ").then_some(error)
    });
    assert!(error.ends_with("retry in 1000 ms"), "{error}");

    switch(&mut client, "no");
    client.acquired("free", "alice", 1_000);
}

#[test]
fn an_explicit_yes_needs_no_cure() {
    let mut trio = Trio::start();
    trio.servers.iter_mut().rev().for_each(shut_down);
    trio.servers[0].start_again();
    assert!(trio.servers[0].log().contains("is yes, so this server stays in its group"));
    let error = trio.client(0).error_of("LOCK.ACQUIRE k alice 1000");
    assert!(!error.contains(CURE), "{error}");
}
