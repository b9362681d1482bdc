//! `redislock.retire`. `cli/tests/test_remove.py` follows docs/REMOVE.md with Sentinel and in a
//! cluster.

use crate::support::{Client, Server, eventually, replica_of};

fn progress(client: &mut Client) -> String {
    client.info("redislock_retirement")
}

/// Retires the module, and restarts the server if the retirement needs a restart.
fn retire(server: &mut Server) -> Client {
    let mut client = server.client();
    client.say("CONFIG SET redislock.retire yes");
    server.configure(&["redislock.retire yes"]);
    eventually("the locks are gone", || (progress(&mut client) != "locks").then_some(()));
    if progress(&mut client) == "restart" {
        client.say("SAVE");
        server.crash();
        client = server.client();
    }
    assert_eq!(progress(&mut client), "done");
    client
}

/// Returns a server without the module.
fn plain() -> Server {
    let mut server = Server::start();
    server.kill();
    assert_eq!(server.start_without_module_or_end(), None, "{}", server.log());
    server
}

#[test]
fn keys_without_holds_are_deleted_in_all_databases_and_on_replicas() {
    let master = Server::start();
    let replica = replica_of(&master, &["redislock.retire yes"]);
    let mut client = master.client();
    let mut copy = replica.client();
    client.say("DEBUG POPULATE 5000");
    for line in ["RENAME k dead", "MOVE k 15"] {
        client.acquired("k", "alice", 60_000);
        client.say(line);
    }
    client.acquired("k", "alice", 60_000);
    client.say("CONFIG SET redislock.retire yes");
    eventually("the replica has the lock", || copy.exists("k").then_some(()));
    assert_eq!([progress(&mut client), progress(&mut copy)], ["locks", "locks"]);
    client.release("k", "alice");
    eventually("the master has no locks", || (progress(&mut client) != "locks").then_some(()));
    eventually("the replica is done", || (progress(&mut copy) == "done").then_some(()));
    assert_eq!(client.number("DBSIZE"), 5_000);
    assert!(!client.text("INFO keyspace").contains("db15"));
}

#[test]
fn a_snapshot_and_a_resynchronization_load_without_the_module() {
    let mut master = Server::start();
    let mut client = master.client();
    client.acquired("k", "alice", 60_000);
    client.say("FLUSHALL ASYNC");
    client.say("SET data 1");
    let mut client = retire(&mut master);
    client.say("CONFIG SET redislock.confirm-grants yes");
    client.say("SAVE");

    let mut other = plain();
    other.kill();
    let [from, to] = [&master, &other].map(|it| it.directory().join("dump.rdb"));
    std::fs::copy(from, to).expect("a snapshot");
    assert_eq!(other.start_without_module_or_end(), None, "{}", other.log());
    assert!(other.client().exists("data"));

    let replica = plain();
    let mut copy = replica.client();
    copy.say(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    for key in ["first", "second", "third"] {
        client.say(&format!("SET {key} 1"));
        eventually("it follows", || {
            (copy.try_call(&["EXISTS", key]).ok()? == redis::Value::Int(1)).then_some(())
        });
    }
    assert!(!replica.log().contains("CRITICAL"), "{}", replica.log());
}

#[test]
fn a_server_that_stores_no_token_grants_no_lock() {
    let mut server = Server::with(&["redislock.retire yes"]);
    let mut client = server.client();
    if let Err(error) = client.try_call(&["CONFIG", "SET", "redislock.retire", "no"]) {
        assert!(error.to_string().contains("change redis.conf, and restart it"), "{error}");
        assert!(client.error_of("LOCK.ACQUIRE k alice 1000").starts_with("RETIRED"));
        return;
    }
    let token = client.acquired("k", "alice", 60_000);
    client.release("k", "alice");
    client.say("SAVE");
    server.crash();
    let largest = server.client().info("redislock_last_token");
    assert!(largest.parse::<i64>().expect("a number") >= token);
}
