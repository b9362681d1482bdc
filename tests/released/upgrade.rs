//! Servers with the released and the current module replicate from each other, so that a rolling
//! upgrade loses nothing, and can be undone.

use super::kinds::{describe, fill};
use crate::support::eventually::within;
use crate::support::{Client, Server, catch_up, eventually};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SETTING: &str = "redislock.replicate-queue yes";

/// Returns the path of the released module: the environment variable `RELEASED_MODULE`, or the file
/// that `scripts/released` has built.
fn module() -> PathBuf {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/released/libredis_lock.so");
    let path = std::env::var_os("RELEASED_MODULE").map_or(built, PathBuf::from);
    let path = std::path::absolute(path).expect("a path");
    assert!(path.exists(), "{} is missing. Build it first:  scripts/released", path.display());
    path
}

/// Starts a server with the released module.
fn released() -> Server {
    let mut server = Server::start();
    server.kill();
    server.configure(&[&format!("loadmodule {}", module().display()), SETTING]);
    let ended = server.start_without_module_or_end();
    assert!(ended.is_none(), "{}", server.log());
    server
}

/// Checks that both servers have the same locks and waiters.
fn assert_same(master: &mut Client, replica: &mut Client) {
    catch_up(master, replica);
    // A wait can end between the two descriptions, so try again for some time.
    let is_same = || (describe(master) == describe(replica)).then_some(());
    if within(Duration::from_secs(5), is_same).is_none() {
        assert_eq!(describe(replica), describe(master), "the replica differs");
    }
}

/// Extends and releases locks, and acquires them again with larger tokens.
fn work(client: &mut Client) {
    assert_eq!(client.number("LOCK.EXTEND cooldown:pending alice 86400000"), 1);
    assert_eq!(client.number("LOCK.MEXTEND 2 several:a several:b alice 86400000"), 1);
    assert_eq!(client.acquire("cooldown:running", "bob", 60_000), None);
    for key in ["exclusive", "raised"] {
        let before = client.fence(key).expect("alice holds it");
        assert_eq!(client.release(key, "alice"), 1);
        let token = client.acquired(key, "alice", 86_400_000);
        assert!(token > before, "{key}: {token} follows {before}");
    }
}

/// Returns all locks and waiters except those with BLOCK, which leave their queues ten seconds after
/// a failover.
fn lasting(client: &mut Client) -> String {
    let text = describe(client);
    text.lines().filter(|line| !line.ends_with("BLOCK")).collect::<Vec<_>>().join("\n")
}

/// Creates locks on `first`, and lets the two servers swap their roles twice.
fn check(mut first: Server, mut second: Server) {
    let (mut master, mut replica) = (first.client(), second.client());
    let _connections = fill(&first, |_| {
        replica.say(&format!("REPLICAOF 127.0.0.1 {}", first.port()));
        eventually("the link is up", || (replica.info("master_link_status") == "up").then_some(()));
    });
    work(&mut master);
    assert_same(&mut master, &mut replica);
    for _ in 0..2 {
        let before = lasting(&mut master);
        master.say("FAILOVER");
        eventually("the roles are swapped", || {
            let is_swapped = replica.text("INFO replication").contains("role:master")
                && master.text("INFO replication").contains("master_link_status:up");
            is_swapped.then_some(())
        });
        std::mem::swap(&mut master, &mut replica);
        assert_eq!(lasting(&mut master), before);
        work(&mut master);
        assert_same(&mut master, &mut replica);
    }
    first.assert_healthy();
    second.assert_healthy();
}

#[test]
fn an_upgrade_and_the_way_back_lose_nothing() {
    check(released(), Server::with(&[SETTING]));
}

#[test]
fn a_new_master_with_a_released_replica_loses_nothing() {
    check(Server::with(&[SETTING]), released());
}
