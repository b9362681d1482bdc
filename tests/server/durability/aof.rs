//! Tests AOF files that are truncated, corrupt, written by a newer build, or created on a running
//! server.

use super::aof_file::{append, path, rewrite};
use crate::support::{Record, Server, eventually};
use std::fs;

const ALWAYS: [&str; 2] = ["appendonly yes", "appendfsync always"];

#[test]
fn a_truncated_file_restores_an_earlier_state() {
    let mut server = Server::with(&ALWAYS);
    let mut client = server.client();
    let path = path(&server);
    let mut moments = vec![(0, client.text("DEBUG DIGEST"))];
    for step in [
        "LOCK.ACQUIRE a alice 600000",
        "LOCK.ACQUIRE b bob 600000 SHARED",
        "LOCK.ACQUIRE b carol 600000 SHARED",
        "LOCK.RELEASE b bob",
        "DEL b",
        "EVAL redis.call('LOCK.RELEASE','a','alice')redis.call('LOCK.ACQUIRE','a','eve',600000) 0",
        "LOCK.RELEASE a eve",
    ] {
        client.say(step);
        let length = fs::metadata(&path).expect("an AOF file").len() as usize;
        moments.push((length, client.text("DEBUG DIGEST")));
    }
    let file = fs::read(&path).expect("an AOF file");
    // A start that truncates the AOF also rewrites it.
    let folder = path.parent().expect("a folder");
    let paths = fs::read_dir(folder).expect("a folder").map(|it| it.expect("a file").path());
    let originals = Vec::from_iter(paths.map(|it| (fs::read(&it).expect("a file"), it)));
    for pair in moments.windows(2) {
        let (start, before) = &pair[0];
        let (end, _) = &pair[1];
        for length in [*start, start + 1, (start + end) / 2, end - 1] {
            server.kill();
            fs::remove_dir_all(folder).and_then(|()| fs::create_dir(folder)).expect("a folder");
            originals.iter().for_each(|(bytes, path)| fs::write(path, bytes).expect("a file"));
            fs::write(&path, &file[..length]).expect("an AOF file");
            // With the lease file, the server would correct that state.
            fs::remove_file(server.lease_file()).expect("a lease file");
            server.start_again();
            assert_eq!(server.client().text("DEBUG DIGEST"), *before, "{length} bytes");
        }
    }
    server.assert_healthy();
}

/// An older version of the module must be able to replicate from a newer master. If the module
/// rejected records with unknown fields, replicas would lose holds.
#[test]
fn unknown_fields_behind_a_record_are_ignored() {
    let mut server = Server::with(&ALWAYS);
    server.kill();
    let newer =
        [&Record::new(b"alice", 1 << 41, 60_000).written()[..], b"\x01 new fields"].concat();
    let transaction: [&[&[u8]]; 4] =
        [&[b"MULTI"], &[b"SET", b"string", b"x"], &[b"LOCK._GRANT", b"k", &newer], &[b"EXEC"]];
    append(&server, &transaction);
    server.start_again();
    let mut client = server.client();
    assert_eq!(client.fence("k"), Some(1 << 41));
    assert_eq!(client.text("GET string"), "x");
    assert_eq!(client.release("k", "alice"), 1);
}

#[test]
fn damaged_commands_are_refused_one_by_one_and_logged() {
    let mut server = Server::with(&ALWAYS);
    server.kill();
    let good = Record::new(b"alice", 1 << 41, 60_000).written();
    let damaged: [&[&[u8]]; 7] = [
        &[b"LOCK._GRANT", b"damaged", b""],
        &[b"LOCK._GRANT", b"damaged", b"x"],
        &[b"LOCK._GRANT", b"damaged", &good[..good.len() - 1]],
        &[b"LOCK._GRANT", b"damaged", &[0xff; 64]],
        &[b"LOCK._END", b"k", b"x"],
        &[b"LOCK._END", b"k", b"0"],
        &[b"LOCK._END", b"k", b"99999999999999999999"],
    ];
    append(&server, &[&[b"LOCK._GRANT", b"k", &good]]);
    append(&server, &damaged);
    // `LOCK._END` is valid even if nobody holds the lock with that token.
    append(&server, &[&[b"LOCK._END", b"k", b"5"], &[b"LOCK._END", b"free", b"5"]]);
    append(&server, &[&[b"LOCK._END", b"free", b"*"]]);
    server.start_again();
    let mut client = server.client();
    assert_eq!(client.fence("k"), Some(1 << 41));
    assert_eq!(client.number("DBSIZE"), 1);
    let logged = server.log().lines().filter(|line| line.contains("CRITICAL")).count();
    assert_eq!(logged, damaged.len());
    server.assert_healthy();
}

/// The AOF of a replica can have this command from a master of 0.1.0.
#[test]
fn an_end_without_a_key_leaves_a_key_with_an_empty_name_alone() {
    let mut server = Server::with(&ALWAYS);
    server.kill();
    append(&server, &[&[b"SET", b"", b"mine"], &[b"LOCK._END", b"", b"1"]]);
    server.start_again();
    assert_eq!(server.client().bytes(&["GET", ""]), b"mine");
    assert!(!server.log().contains("CRITICAL"));
}

/// The owner released the lock before the lease expired, so no cooldown may begin when the server
/// loads the AOF file.
#[test]
fn a_release_ends_a_lease_that_has_expired_since() {
    let mut server = Server::with(&ALWAYS);
    server.kill();
    let hold = Record { cooldown_ms: 600_000, ..Record::new(b"alice", 1 << 41, 0) }.written();
    append(&server, &[&[b"LOCK._GRANT", b"k", &hold], &[b"LOCK._END", b"k", b"*"]]);
    server.start_again();
    assert_eq!(server.client().number("DBSIZE"), 0);
}

#[test]
fn a_crash_during_or_after_a_rewrite_loses_nothing() {
    for preamble in ["aof-use-rdb-preamble yes", "aof-use-rdb-preamble no"] {
        let mut server = Server::with(&[&ALWAYS[..], &[preamble, "hz 100"]].concat());
        let mut client = server.client();
        for turn in 0..6 {
            client.acquired(&format!("before{turn}"), "alice", 600_000);
            match turn % 2 {
                0 => drop(client.say("BGREWRITEAOF")),
                _ => rewrite(&mut client),
            }
            client.acquired(&format!("after{turn}"), "bob", 600_000);
            client.release(&format!("before{turn}"), "alice");
            let digest = client.text("DEBUG DIGEST");
            server.crash();
            client = server.client();
            assert_eq!(client.text("DEBUG DIGEST"), digest, "{preamble}, {turn}");
        }
    }
}

#[test]
fn an_aof_that_is_enabled_while_locks_change_is_complete() {
    for preamble in ["yes", "no"] {
        let mut server =
            Server::with(&["appendfsync always", "rdb-key-save-delay 10000", "hz 100"]);
        let mut client = server.client();
        client.say(&format!("CONFIG SET aof-use-rdb-preamble {preamble}"));
        for number in 0..20 {
            client.acquired(&format!("before{number}"), "alice", 600_000);
        }
        client.say("CONFIG SET appendonly yes");
        let mut number = 0;
        eventually("the AOF file is complete", || {
            client.acquired(&format!("during{number}"), "bob", 600_000);
            client.release(&format!("before{number}"), "alice");
            number += 1;
            let is_complete = client.info("aof_rewrite_in_progress") == "0"
                && client.info("aof_rewrite_scheduled") == "0";
            is_complete.then_some(())
        });
        let digest = client.text("DEBUG DIGEST");
        server.kill();
        server.configure(&["appendonly yes"]);
        server.start_again();
        assert_eq!(server.client().text("DEBUG DIGEST"), digest, "{preamble}");
    }
}
