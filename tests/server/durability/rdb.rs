//! Tests RDB files that are written while locks change, or that are corrupt.

use crate::support::{Server, eventually};
use std::fs;
use std::os::unix::process::ExitStatusExt;

#[test]
fn a_snapshot_is_consistent_while_locks_change() {
    // The server takes 40 ms to write each key, so the locks change while it writes the file.
    let mut server = Server::with(&["rdb-key-save-delay 40000", "hz 100"]);
    let mut client = server.client();
    for number in 0..30 {
        client.acquired(&format!("k{number}"), "a", 600_000);
    }
    // The child process keeps writing while a busy machine delays the server.
    let moment = eventually("all locks change before the file is complete", || {
        let moment = client.text("DEBUG DIGEST");
        client.say("BGSAVE");
        for number in 0..30 {
            client.release(&format!("k{number}"), "a");
            client.acquired(&format!("k{number}"), "a", 600_000);
        }
        let is_writing = client.info("rdb_bgsave_in_progress") == "1";
        client.wait_for("rdb_bgsave_in_progress", "0");
        is_writing.then_some(moment)
    });
    assert_ne!(client.text("DEBUG DIGEST"), moment, "the locks have new tokens");
    server.kill();
    // With the lease file, the server would end the released holds.
    std::fs::remove_file(server.lease_file()).expect("a lease file");
    server.start_again();
    assert_eq!(server.client().text("DEBUG DIGEST"), moment);
}

/// The server counts changes to decide when to save an RDB file.
#[test]
fn each_grant_counts_as_a_change_that_is_to_be_saved() {
    let server = Server::with(&["save 3600 1000000"]);
    let mut client = server.client();
    for number in 0..20 {
        client.acquired(&format!("k{number}"), "alice", 600_000);
    }
    let changes: u64 = client.info("rdb_changes_since_last_save").parse().expect("a number");
    assert!(changes >= 20, "{changes}");
}

/// Returns the positions in an RDB file at which data of the module begins.
fn module_data(file: &[u8]) -> Vec<usize> {
    // A module ID has 64 bits: nine characters of six bits each, and a ten-bit version.
    let letter = |letter: u8| match letter {
        b'a'..=b'z' => letter - b'a' + 26,
        _ => panic!("not in the name"),
    };
    let id = b"redislock".iter().fold(0_u64, |id, &byte| id << 6 | u64::from(letter(byte)));
    let is_id = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("8 bytes")) >> 10 == id;
    (0..file.len() - 8).filter(|&at| is_id(&file[at..at + 8])).collect()
}

#[test]
fn a_damaged_file_is_loaded_or_refused_and_never_crashes_the_server() {
    const LENGTH: usize = 60;
    let mut server = Server::with(&["rdbcompression no", "rdbchecksum no"]);
    let mut client = server.client();
    client.acquired("k", "an-owner-whose-name-is-as-long-as-a-uuid", 600_000);
    client.say("SAVE");
    server.kill();
    let path = server.directory().join("dump.rdb");
    let file = fs::read(&path).expect("the server saved it");
    let starts = module_data(&file);
    assert_eq!(starts.len(), 2, "the lock and the state of the tokens");
    let mut loaded = 0;
    let mut refused = 0;
    for place in starts.iter().flat_map(|start| (*start..start + LENGTH).step_by(4)) {
        let mut damaged = file.clone();
        let Some(byte) = damaged.get_mut(place) else { continue };
        *byte ^= 0xff;
        fs::write(&path, damaged).expect("a file of this test");
        match server.start_or_end() {
            None => {
                loaded += 1;
                // LOCK.ACQUIRE may fail, because the corrupt file can contain the largest possible
                // token.
                let _ = server.client().try_call(&["LOCK.ACQUIRE", "new", "x", "1000"]);
                server.assert_healthy();
                server.kill();
            }
            Some(end) => {
                refused += 1;
                assert_eq!(end.signal(), None, "byte {place}: {}", server.log());
            }
        }
    }
    assert!(loaded > 0 && refused > 0, "{loaded} loaded, {refused} refused");
    let log = server.log();
    assert!(!log.contains("BUG REPORT") && !log.contains("panicked"), "{log}");
}

#[test]
fn a_server_without_the_module_refuses_its_files() {
    for settings in [&[][..], &["appendonly yes"]] {
        let mut server = Server::with(settings);
        let mut client = server.client();
        client.acquired("k", "alice", 60_000);
        client.say("SAVE");
        server.kill();
        let end = server.start_without_module_or_end().expect("the server ends");
        assert_eq!(end.signal(), None);
        let log = server.log().to_lowercase();
        assert!(log.contains("redislock") || log.contains("lock._grant"), "{log}");
    }
}
