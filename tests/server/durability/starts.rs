//! A start with the AOF never ignores the data of the previous run.

use crate::support::{Server, cluster, pass, replica_of};
use std::fs;
use std::process::Command;
use std::time::Duration;

const AOF: &[&str] = &["appendonly yes", "save 3600 1"];

/// Returns a stopped server that has saved these commands in a snapshot, and now has `appendonly yes`.
fn with_snapshot(settings: &[&str], commands: &[&str]) -> Server {
    let mut server = Server::with(&[settings, &["appendonly no", "save 3600 1"]].concat());
    for command in commands {
        server.client().say(command);
    }
    server.stop();
    server.configure(AOF);
    server
}

/// Runs the command that follows `choice` in the refusal.
fn follow(log: &str, choice: &str) {
    let line =
        log.lines().rfind(|line| line.contains("cannot load the module")).expect("a refusal");
    let (_, rest) = line.split_once(&format!("{choice}, run: ")).expect("that choice");
    let command = rest.split(". ").next().expect("a command");
    assert!(Command::new("sh").args(["-c", command]).status().expect("a shell").success());
}

/// A server can adopt an old increment at its first start, and run it only at the second.
fn assert_two_starts_have(server: &mut Server, key: &str, value: &str) {
    for _ in 0..2 {
        server.start_again();
        assert_eq!(server.client().text(&format!("GET {key}")), value);
        server.stop();
    }
}

#[test]
fn the_refusal_of_a_first_start_names_a_command_that_keeps_the_data() {
    let odd_names = ["dbfilename \"anna's dump\"", "appendfilename \"a b\"", "appenddirname logs"];
    for settings in [&[][..], &odd_names, &["rename-command CONFIG \"\""]] {
        let mut server = with_snapshot(settings, &["SET customer anna"]);
        server.start_and_fail();
        follow(&server.start_and_fail(), "To keep the data");
        assert_two_starts_have(&mut server, "customer", "anna");
    }
}

#[test]
fn the_refusal_of_a_first_start_names_a_command_that_starts_empty() {
    let mut server = with_snapshot(&[], &["SET customer anna"]);
    follow(&server.start_and_fail(), "is outdated");
    server.start_again();
    assert!(!server.client().exists("customer"));
    let files = fs::read_dir(server.directory()).expect("a directory").flatten();
    let names = Vec::from_iter(files.map(|file| file.file_name()));
    assert!(names.iter().any(|name| name.to_string_lossy().starts_with("dump.rdb.old")));
}

#[test]
fn a_backup_that_is_copied_to_a_new_server_is_not_overwritten() {
    let source = with_snapshot(&[], &["SET customer anna"]);
    let mut server = Server::with(AOF);
    server.stop();
    // File times are coarse.
    pass(Duration::from_millis(50));
    let [from, to] = [&source, &server].map(|it| it.directory().join("dump.rdb"));
    fs::rename(from, to).expect("a snapshot");
    follow(&server.start_and_fail(), "To keep the data");
    assert_two_starts_have(&mut server, "customer", "anna");
}

#[test]
fn an_outdated_snapshot_beside_an_emptied_aof_stops_no_start() {
    let mut server = Server::with(AOF);
    let mut client = server.client();
    for command in ["SET customer anna", "SAVE", "DEL customer"] {
        client.say(command);
    }
    super::aof_file::rewrite(&mut client);
    server.crash();
    assert!(!server.client().exists("customer"));
}

#[test]
fn a_lock_a_function_or_a_damaged_snapshot_counts_as_data() {
    let mut server = with_snapshot(&[], &["LOCK.ACQUIRE job alice 600000"]);
    assert!(server.start_and_fail().contains("overwrite its snapshot"));

    let mut server = Server::with(&["appendonly no", "save 3600 1"]);
    let library = "#!lua name=own\nredis.register_function('one', function() return 1 end)";
    server.client().call(&["FUNCTION", "LOAD", library]);
    server.stop();
    server.configure(AOF);
    assert!(server.start_and_fail().contains("overwrite its snapshot"));

    let mut server = with_snapshot(&[], &[]);
    let path = server.directory().join("dump.rdb");
    fs::write(&path, &fs::read(&path).expect("a snapshot")[..30]).expect("our own file");
    assert!(server.start_and_fail().contains("overwrite its snapshot"));
}

#[test]
fn an_empty_snapshot_stops_no_start() {
    // The second snapshot has the module's largest token.
    for commands in [&[][..], &["LOCK.ACQUIRE job alice 600000", "LOCK.RELEASE job alice"]] {
        let mut server = with_snapshot(&[], commands);
        assert!(server.directory().join("dump.rdb").exists());
        server.start_again();
    }
}

#[test]
fn a_replica_takes_its_masters_data_without_a_refusal() {
    let master = Server::start();
    master.client().say("SET customer anna");
    let mut replica = replica_of(&master, &["appendonly no", "save 3600 1"]);
    replica.stop();
    replica.configure(&[AOF, &[&format!("replicaof 127.0.0.1 {}", master.port())]].concat());
    replica.start_again();
    replica.client().wait_for_link();
    assert_eq!(replica.client().text("GET customer"), "anna");
}

#[test]
fn in_a_cluster_only_the_master_is_refused() {
    let (mut master, mut replica) = cluster::pair();
    master.client().say("SET customer anna");
    master.client().say("WAIT 1 0");
    for server in [&mut replica, &mut master] {
        server.client().say("SAVE");
        server.stop();
        server.configure(AOF);
    }
    replica.start_again();
    assert!(master.start_and_fail().contains("overwrite its snapshot"));
}

#[test]
fn module_load_works_while_the_server_writes_its_first_aof() {
    let mut server = with_snapshot(&["enable-module-command yes"], &["SET customer anna"]);
    // The module has no data in this snapshot only from Redis 7.2.
    fs::remove_file(server.directory().join("dump.rdb")).expect("a snapshot");
    assert!(server.start_without_module_or_end().is_none());
    let mut client = server.client();
    client.say("SET customer anna");
    client.say("SAVE");
    fs::remove_dir_all(server.directory().join("appendonlydir")).expect("an AOF");
    client.say(&format!("MODULE LOAD {}", crate::support::config::module().display()));
    client.acquired("job", "alice", 60_000);
}

#[test]
fn an_aof_with_other_names_is_found_without_config() {
    let names = ["appendfilename own.aof", "appenddirname own", "rename-command CONFIG \"\""];
    let mut server = Server::with(&[AOF, &names].concat());
    server.client().say("SET customer anna");
    server.stop();
    server.start_again();
    assert_eq!(server.client().text("GET customer"), "anna");
}

#[test]
fn an_aof_without_its_manifest_is_neither_ignored_nor_run_twice() {
    for is_rewritten in [false, true] {
        let mut server = Server::with(AOF);
        server.client().say("INCR sold");
        if is_rewritten {
            super::aof_file::rewrite(&mut server.client());
        }
        server.stop();
        let manifest = server.directory().join("appendonlydir/appendonly.aof.manifest");
        fs::remove_file(manifest).expect("a manifest");
        let neighbour = server.directory().join("appendonlydir/appendonly.aof.b.1.incr.aof");
        fs::write(&neighbour, "*1").expect("our own file");
        follow(&server.start_and_fail(), "to give up that data");
        assert!(neighbour.exists());
        follow(&server.start_and_fail(), "To keep the data");
        assert_two_starts_have(&mut server, "sold", "1");
    }
}

#[test]
fn a_crash_before_the_first_manifest_stops_no_start() {
    let mut server = Server::with(AOF);
    server.kill();
    let manifest = server.directory().join("appendonlydir/appendonly.aof.manifest");
    fs::remove_file(manifest).expect("a manifest");
    server.start_again();
}
