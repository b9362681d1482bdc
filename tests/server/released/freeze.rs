//! Writes the files of a release, which the other tests of this folder read.

use super::installed::switch_off_and_on;
use super::kinds::{describe, fill, without_waiters};
use super::stored::{copy, encoded};
use super::{AOF, COMPLETE, CONFIRM, replies};
use crate::durability::aof_file::rewrite;
use crate::support::resp::{Wire, command, length};
use crate::support::{Client, Release, Server, catch_up, compile, eventually};
use redis::Value;
use std::fs;
use std::path::Path;

/// Writes the files of the latest release to `target/released/files`. After a release, add its row
/// to `releases.txt`, and create its folder with the requests of `answers.txt`. Then run these
/// commands with its name, on Redis 7.0. Copy the files to the folder, and remove the lines of
/// `answers.txt` that differ between servers. Add `targets.txt` and `installed.txt`, which list the
/// release's Make targets and the files of its `make install-module`.
///
/// ```text
/// scripts/released 0.8.0
/// export REDIS_LOCK_MODULE=target/released/$(scripts/released --commit 0.8.0)/libredis_lock.so
/// cargo test --test server -- --ignored write_the
/// ```
#[test]
#[ignore = "writes files for the folder of a new version"]
fn write_the_files_of_a_new_version() {
    /// By how many seconds the clock of the server is slow. Tokens contain the time, and a server
    /// refuses to restore tokens that are far ahead of its clock.
    const SLOW: i64 = 365 * 86_400;
    let to = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/released/files");
    let _ = fs::remove_dir_all(&to);
    fs::create_dir_all(&to).expect("a folder");
    let directory = tempfile::tempdir().expect("a directory");
    let library = compile("tests/faults/wall_clock.c", directory.path());
    let offset = directory.path().join("offset");
    fs::write(&offset, (-SLOW).to_ne_bytes()).expect("our own file");
    let environment = [("LD_PRELOAD", &library), ("WALL_CLOCK", &offset)];
    let environment = environment.map(|(name, path)| (name, path.to_str().expect("UTF-8")));
    write_the_files_of_a_server(&to, &environment);
    write_the_files_of_a_group(&to.join("confirmed"), &environment);
    fs::write(to.join("answers.txt"), replies::record(Release::LATEST)).expect("a file");
}

fn write_the_files_of_a_server(to: &Path, environment: &[(&str, &str)]) {
    let settings = [AOF, "appendfsync always", "redislock.replicate-queue yes"];
    let mut server = Server::within(&settings, environment);

    let mut wire = Wire::connect(server.port());
    wire.send(b"SYNC\r\n").expect("the server listens");
    let head = std::iter::repeat_with(|| wire.line().expect("a file")).find(|it| !it.is_empty());
    let count = length(&head.expect("a length"), b'$').expect("the length of the file");
    fs::write(to.join("stream.rdb"), wire.bytes(count).expect("the file")).expect("a file");

    let _connections = fill(&server, rewrite);
    let mut client = server.client();
    add_to_the_stream(&server, environment);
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
    // Otherwise the shutdown waits for this replica.
    drop(wire);

    fs::write(to.join("locks.txt"), describe(&mut client)).expect("a file");
    fs::write(to.join("dumps"), dumps(&mut client)).expect("a file");
    // Only a server with quarantine writes the file `redislock.complete`.
    client.say("CONFIG SET redislock.quarantine yes");
    stop_and_copy(&mut server, &to.join("rdb"));
}

/// Writes the files of a master and a replica with confirmed grants.
fn write_the_files_of_a_group(to: &Path, environment: &[(&str, &str)]) {
    let mut master = Server::within(&[], environment);
    // Confirmed grants refuse the transaction of `fill`, so the setting comes afterwards.
    let _connections = fill(&master, |_| {});
    let mut client = master.client();
    client.say(&format!("CONFIG SET {CONFIRM}"));
    let mut replicas = [(); 2].map(|()| confirming_replica(&master, environment));
    replicas.iter().for_each(await_all_clear);
    fs::create_dir_all(to.join("running")).expect("a folder");
    fs::copy(master.directory().join(COMPLETE), to.join("running").join(COMPLETE)).expect("a copy");
    fs::write(to.join("locks.txt"), without_waiters(&describe(&mut client))).expect("a file");
    fs::write(to.join("group.txt"), client.info("redislock_group") + "\n").expect("a file");
    stop_and_copy(&mut master, &to.join("master"));
    stop_and_copy(&mut replicas[0], &to.join("replica"));
}

fn stop_and_copy(server: &mut Server, to: &Path) {
    let _ = server.client().try_call(&["SHUTDOWN", "SAVE"]);
    server.wait_for_end();
    fs::create_dir_all(to).expect("a folder");
    for name in ["dump.rdb", COMPLETE] {
        fs::copy(server.directory().join(name), to.join(name)).expect("a copy");
    }
}

/// Starts a replica with confirmed grants, and declares that it has forgotten nothing.
fn confirming_replica(master: &Server, environment: &[(&str, &str)]) -> Server {
    let replica = Server::within(&[CONFIRM], environment);
    switch_off_and_on(&replica);
    replica.client().say(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    replica
}

/// Waits until the master of a replica has ended its doubt, and the replica has heard of that.
fn await_all_clear(replica: &Server) {
    let mut client = replica.client();
    eventually("the link is up", || (client.info("master_link_status") == "up").then_some(()));
    let port = client.info("master_port").parse().expect("a port");
    let mut master = Client::try_connect(port).expect("the master listens");
    let is_sure = |master: &mut Client| master.info("redislock_quarantine_cause") == "none";
    eventually("the doubt ends", || is_sure(&mut master).then_some(()));
    catch_up(&mut master, &mut client);
}

/// Makes the server propagate the commands that 0.1.0-early does not have.
fn add_to_the_stream(server: &Server, environment: &[(&str, &str)]) {
    let mut client = server.client();
    client.say("LOCK.ACQUIRE notified alice 3600000 NOTIFY losses");
    client.say("LOCK.EXTEND notified alice 86400000 NOTIFY losses");
    for (key, from, to) in
        [("down", "", "SHARED"), ("up", "SHARED", ""), ("limit", "LIMIT 2", "LIMIT 3")]
    {
        let token = client.number(&format!("LOCK.ACQUIRE changed:{key} alice 86400000 {from}"));
        client.number(&format!("LOCK.CHANGE changed:{key} alice {token} {to}"));
    }
    for owner in ["alice", "bob", "carol"] {
        client
            .say(&format!("LOCK.ACQUIRE next {owner} 86400000 QUEUE 86400000 NOTIFY {owner}+next"));
    }
    // With confirmed grants, a new replica makes the master send a question and an all-clear.
    client.say(&format!("CONFIG SET {CONFIRM}"));
    switch_off_and_on(server);
    await_all_clear(&confirming_replica(server, environment));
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
            let payload = client.bytes(&[b"DUMP".as_slice(), &key]);
            let Value::Int(expiry) = client.call(&[b"PEXPIRETIME".as_slice(), &key]) else {
                panic!("no time")
            };
            let expiry = expiry.max(0).to_string();
            let words = [b"RESTORE", &key[..], expiry.as_bytes(), &payload, b"ABSTTL"];
            commands.extend(command(&words));
        }
    }
    commands
}
