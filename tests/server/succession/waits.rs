//! Commits, guarded writes and long leases wait for each replica that can be promoted.

use super::{COUNTED, pair, watched_pair};
use crate::support::{Server, Stream, Waiter, replica_of, until};

const WITHHELD: &str = "redislock_withheld_replies";

#[test]
fn only_commits_guarded_writes_and_long_leases_wait() {
    let (master, replica) = pair(&[]);
    let mut client = master.client();
    let token = client.acquired("k", "alice", 30_000);
    for (line, waits) in [
        ("EXTEND k alice 30000", false),
        ("GUARD k TOKEN GET a", false),
        ("COMMIT k TOKEN REPLICAS 0 3 SET a 1", false),
        ("ACQUIRE cooling alice 30000 COOLDOWN 1", true),
        ("EXTEND cooling alice 30000", true),
        ("EXTEND k alice 30001", true),
        ("COMMIT k TOKEN 3 SET a 2", true),
        ("GUARD k TOKEN SET a 3", true),
    ] {
        client.wait_for(COUNTED, "1");
        let before = client.info(WITHHELD);
        client.say(&format!("LOCK.{}", line.replace("TOKEN", &token.to_string())));
        assert_eq!(client.info(WITHHELD) != before, waits, "{line}");
    }
    assert_eq!(replica.client().text("GET a"), "3");
}

#[test]
fn a_commit_that_is_under_way_when_its_replica_vanishes_is_done() {
    let (master, mut replica, _sentinel) = watched_pair(&[]);
    let mut client = master.client();
    let token = client.acquired("k", "alice", 600_000);
    replica.signal("STOP");
    let mut commit = Waiter::joins(&master, &mut client, &format!("LOCK.GUARD k {token} INCR n"));
    replica.kill();
    assert_eq!(commit.reply(), ":1");
    assert_eq!(client.info(COUNTED), "0");
    assert!(master.log().contains("a replica is late"));
}

#[test]
fn a_guarded_write_has_the_same_replies_with_a_replica() {
    let replies = |server: &Server| {
        let mut client = server.client();
        let token = client.acquired("k", "alice", 600_000);
        let mut guard = |words: &str| {
            let line = format!("LOCK.GUARD k {token} {words}");
            format!("{:?}", client.try_call(&Vec::from_iter(line.split(' '))))
        };
        let lines =
            ["SET s a", "SET s b NX", "INCR s", "RPUSH l 1 2", "GETDEL l", "LPOP l 5", "SET s"];
        let mut replies = lines.map(&mut guard).to_vec();
        server.client().say("CONFIG SET maxmemory 1");
        replies.extend(["SET s full", "DEL s"].map(&mut guard));
        replies
    };
    let (master, _replica) = pair(&[]);
    assert_eq!(replies(&master), replies(&Server::start()));
}

#[test]
fn only_a_watched_master_refuses_what_cannot_wait_in_a_script() {
    let (watched, _first, _sentinel) = watched_pair(&[]);
    let (unwatched, _second) = pair(&[]);
    for (master, is_refused) in [(watched, true), (unwatched, false)] {
        let mut client = master.client();
        let token = client.acquired("k", "alice", 600_000).to_string();
        let mut run = |line: &str| {
            let script = ["EVAL", "return redis.call(unpack(ARGV))", "0"];
            let line = line.replace("TOKEN", &token);
            client.try_call(&Vec::from_iter(script.into_iter().chain(line.split(' '))))
        };
        for (line, cure) in [
            ("LOCK.ACQUIRE long alice 30001", "redislock.quarantine yes"),
            ("LOCK.GUARD k TOKEN SET a 1", "REPLICAS 0"),
            ("LOCK.COMMIT k TOKEN 3 SET a 1", "REPLICAS 0"),
        ] {
            let error = run(line).err().map(|error| error.to_string());
            assert_eq!(error.map(|it| it.contains(cure)), is_refused.then_some(true), "{line}");
        }
        run("LOCK.ACQUIRE usual alice 30000").expect("a usual lease does not wait");
        run("LOCK.COMMIT k TOKEN REPLICAS 0 3 SET a 1").expect("the first cure works");
        master.client().say("CONFIG SET redislock.quarantine yes");
        run("LOCK.ACQUIRE long alice 30001").expect("the second cure works");
    }
}

#[test]
fn a_backup_tool_and_a_replica_of_priority_zero_do_not_count() {
    let (master, _replica) = pair(&[]);
    let _tool = Stream::of(master.port());
    let far = replica_of(&master, &["replica-priority 0"]);
    let mut client = master.client();
    until("the replica has spoken", || far.client().text("INFO commandstats").contains("migrate"));
    client.wait_for(COUNTED, "1");
    far.client().say("CONFIG SET replica-priority 100");
    client.wait_for(COUNTED, "2");
    far.client().say("CONFIG SET replica-priority 0");
    until("it has spoken again", || far.client().info("cmdstat_migrate").starts_with("calls=2"));
    client.wait_for(COUNTED, "1");
}
