//! Each version opens the files of a released version, and finds all locks and waiters in them.

use super::kinds::{describe, fill};
use crate::durability::aof_file::rewrite;
use crate::support::info::{field, integer, list};
use crate::support::resp::{Wire, command, length};
use crate::support::{Client, Release, Server, compile, eventually, replica_of};
use redis::Value;
use std::fs;
use std::path::Path;

for_each_release! {
    an_rdb_file_opens_whole,
    an_aof_with_a_preamble_and_later_commands_opens_whole,
    an_aof_without_a_preamble_opens_whole,
    records_with_unknown_fields_at_their_end_open_whole,
    dumps_open_whole,
}

const AOF: &str = "appendonly yes";

/// Copies all files of a folder.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for file in fs::read_dir(from).expect("a folder") {
        let file = file.expect("a file");
        fs::copy(file.path(), to.join(file.file_name())).expect("a copy");
    }
}

/// Starts a server with the files that `put` writes into its directory.
fn open(settings: &[&str], put: impl FnOnce(&Path)) -> Server {
    let mut server = Server::with(settings);
    server.kill();
    let _ = fs::remove_dir_all(server.directory().join("appendonlydir"));
    put(server.directory());
    server.start_again();
    server
}

/// Checks that a server has all stored locks and waiters, and that the waiters get the lock in
/// their order.
pub fn assert_whole(release: Release, server: &mut Server) {
    let mut client = server.client();
    let locks = release.read_text("locks.txt");
    assert_eq!(describe(&mut client), locks);
    let mut listener = Wire::connect(server.port());
    listener.send(b"SUBSCRIBE grants\r\n").expect("the server listens");
    listener.reply().expect("a confirmation");
    for db in [0, 1] {
        client.say(&format!("SELECT {db}"));
        assert_eq!(handed_over(&mut client), waiters_of(&locks, &format!("db {db}, key queue:")));
        assert_eq!(listener.reply().expect("a message"), "[message, grants, bob]");
    }
    server.assert_healthy();
}

/// Returns the owners that wait for a lock according to `locks.txt`.
fn waiters_of(locks: &str, heading: &str) -> Vec<String> {
    let lines = locks.lines().skip_while(|line| !line.starts_with(heading)).skip(1);
    let lines = lines.take_while(|line| line.starts_with(' '));
    let waits = lines.filter_map(|line| line.trim().strip_prefix("waits: "));
    waits.map(|line| line.split(", ").next().expect("an owner").to_owned()).collect()
}

/// Releases the lock `queue` until nobody holds it. Returns its holders after the first one, in
/// order.
fn handed_over(client: &mut Client) -> Vec<String> {
    let mut owners = Vec::new();
    while let Some(next) = next_owner(client) {
        client.call(&[b"LOCK.RELEASE", &b"queue"[..], &next]);
        owners.push(next.escape_ascii().to_string());
    }
    owners.split_off(1)
}

/// Returns the oldest holder of the lock `queue`, or `None` if nobody holds it or waits for it.
fn next_owner(client: &mut Client) -> Option<Vec<u8>> {
    eventually("the next waiter gets the lock", || {
        let info = client.lock_info("queue");
        match list(&info, "held-by").first().map(|hold| field(hold, "owner")) {
            Some(Value::BulkString(owner)) => Some(Some(owner.clone())),
            _ => (integer(&info, "waiters") == 0).then_some(None),
        }
    })
}

fn an_rdb_file_opens_whole(release: Release) {
    let put = |directory: &Path| copy(&release.path("rdb"), directory);
    let mut server = open(&["redislock.quarantine yes"], put);
    // The file `redislock.complete` says that the server was shut down cleanly.
    assert_eq!(server.client().info("redislock_quarantine_left_ms"), "0");
    let last: u64 = server.client().info("redislock_last_token").parse().expect("a token");
    assert_eq!(release.read_text("rdb/redislock.complete").trim(), last.to_string());
    assert_whole(release, &mut server);
}

fn an_aof_with_a_preamble_and_later_commands_opens_whole(release: Release) {
    let put =
        |directory: &Path| copy(&release.path("aof-preamble"), &directory.join("appendonlydir"));
    assert_whole(release, &mut open(&[AOF], put));
}

fn an_aof_without_a_preamble_opens_whole(release: Release) {
    let put = |directory: &Path| copy(&release.path("aof-plain"), &directory.join("appendonlydir"));
    assert_whole(release, &mut open(&[AOF], put));
}

/// A newer version may add fields at the end of a record. Zeros are valid values for the fields of
/// every version in between.
fn records_with_unknown_fields_at_their_end_open_whole(release: Release) {
    let mut records = 0;
    let mut extended = Vec::new();
    for mut words in commands(&release.read("aof-plain/appendonly.aof.3.base.aof")) {
        if words[0].starts_with(b"LOCK._") {
            words[2].extend([0; 32]);
            records += 1;
        }
        extended.extend(encoded(&words));
    }
    assert!(records > 50, "{records}");
    let put = |directory: &Path| {
        let folder = directory.join("appendonlydir");
        copy(&release.path("aof-plain"), &folder);
        fs::write(folder.join("appendonly.aof.3.base.aof"), &extended).expect("our own copy");
    };
    assert_whole(release, &mut open(&[AOF], put));
}

/// Returns the commands in an AOF.
fn commands(mut file: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let mut parser = redis::Parser::new();
    let word = |word| match word {
        Value::BulkString(word) => word,
        other => panic!("not an argument: {other:?}"),
    };
    std::iter::from_fn(|| match parser.parse_value(&mut file) {
        Ok(Value::Array(words)) => Some(words.into_iter().map(word).collect()),
        _ => None,
    })
    .collect()
}

fn encoded(words: &[Vec<u8>]) -> Vec<u8> {
    command(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

/// DUMP payloads contain the holders of a lock, but not its waiters.
fn dumps_open_whole(release: Release) {
    let mut server = Server::start();
    let mut client = server.client();
    for words in commands(&release.read("dumps")) {
        client.call(&words);
    }
    let locks = release.read_text("locks.txt");
    let held: Vec<&str> = locks.lines().filter(|line| !line.contains("waits: ")).collect();
    assert_eq!(describe(&mut client).trim_end(), held.join("\n"));
    server.assert_healthy();
}

/// Writes files like those in the folder `2` to `target/released/files`. After a release, add its
/// files in a folder of their own. For `answers.txt`, first write the requests, and afterwards
/// remove the lines that differ between servers. This command wrote the folder `2`, on Redis 7.0:
///
/// ```text
/// MODULE=target/released/dd86a03/libredis_lock.so cargo test --test server -- --ignored write_the
/// ```
#[test]
#[ignore = "writes files for the folder of a new version"]
fn write_the_files_of_a_new_version() {
    /// By how many seconds the clock of the server is slow. Tokens contain the time, and a server
    /// refuses to restore tokens that are far ahead of its clock.
    const SLOW: i64 = 365 * 86_400;
    let to = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/released/files");
    let _ = fs::remove_dir_all(&to);
    fs::create_dir_all(to.join("rdb")).expect("a folder");
    let directory = tempfile::tempdir().expect("a directory");
    let library = compile("tests/faults/wall_clock.c", directory.path());
    let offset = directory.path().join("offset");
    fs::write(&offset, (-SLOW).to_ne_bytes()).expect("our own file");
    let environment = [("LD_PRELOAD", &library), ("WALL_CLOCK", &offset)];
    let environment = environment.map(|(name, path)| (name, path.to_str().expect("UTF-8")));
    let settings = [AOF, "appendfsync always", "redislock.replicate-queue yes"];
    let mut server = Server::within(&settings, &environment);

    let mut wire = Wire::connect(server.port());
    wire.send(b"SYNC\r\n").expect("the server listens");
    let head = std::iter::repeat_with(|| wire.line().expect("a file")).find(|it| !it.is_empty());
    let count = length(&head.expect("a length"), b'$').expect("the length of the file");
    fs::write(to.join("stream.rdb"), wire.bytes(count).expect("the file")).expect("a file");

    let _connections = fill(&server, rewrite);
    let mut client = server.client();
    add_to_the_stream(&server, &mut client);
    let aof = server.directory().join("appendonlydir");
    copy(&aof, &to.join("aof-preamble"));
    client.say("CONFIG SET aof-use-rdb-preamble no");
    rewrite(&mut client);
    copy(&aof, &to.join("aof-plain"));

    client.say("PUBLISH end x");
    let commands = std::iter::repeat_with(|| wire.command().expect("a command"));
    let commands = commands.take_while(|words| words[0] != b"PUBLISH");
    let commands: Vec<u8> = commands.flat_map(|words| encoded(&words)).collect();
    fs::write(to.join("stream"), commands).expect("a file");

    fs::write(to.join("locks.txt"), describe(&mut client)).expect("a file");
    fs::write(to.join("dumps"), dumps(&mut client)).expect("a file");
    fs::write(to.join("answers.txt"), super::answers::record(Release::SECOND)).expect("a file");
    // Only a server with quarantine writes the file `redislock.complete`.
    client.say("CONFIG SET redislock.quarantine yes");
    let _ = client.try_call(&["SHUTDOWN", "SAVE"]);
    server.wait_for_end();
    for name in ["dump.rdb", "redislock.complete"] {
        fs::copy(server.directory().join(name), to.join("rdb").join(name)).expect("a copy");
    }
}

/// Makes the server propagate the commands that the first release does not have.
fn add_to_the_stream(server: &Server, client: &mut Client) {
    client.say("LOCK.ACQUIRE notified alice 3600000 NOTIFY losses");
    client.say("LOCK.EXTEND notified alice 86400000 NOTIFY losses");
    // With confirmed grants, a new replica makes the master send a command that changes nothing.
    client.say("CONFIG SET redislock.confirm-grants yes");
    client.say("CONFIG SET repl-ping-replica-period 3600");
    let before = client.info("master_repl_offset");
    let _replica = replica_of(server, &[]);
    eventually("a command", || (client.info("master_repl_offset") != before).then_some(()));
    client.say("CONFIG SET redislock.confirm-grants no");
}

/// Returns a RESTORE command for each lock.
fn dumps(client: &mut Client) -> Vec<u8> {
    let mut commands = Vec::new();
    for db in ["0", "1", "9"] {
        client.say(&format!("SELECT {db}"));
        commands.extend(command(&[b"SELECT", db.as_bytes()]));
        let Value::Array(keys) = client.say("KEYS *") else { panic!("no keys") };
        for key in keys {
            let Value::BulkString(key) = key else { panic!("no key") };
            let payload = client.bytes(&[b"DUMP", &key[..]]);
            let Value::Int(expiry) = client.call(&[b"PEXPIRETIME", &key[..]]) else {
                panic!("no time")
            };
            let expiry = expiry.max(0).to_string();
            let words = [b"RESTORE", &key[..], expiry.as_bytes(), &payload, b"ABSTTL"];
            commands.extend(command(&words));
        }
    }
    commands
}
