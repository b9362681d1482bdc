//! The reply of `LOCK.COMMIT` waits until replicas have its writes.

use super::{SETTINGS, Trio, confirmed, number, withheld_request};
use crate::commit::counted;
use crate::guard::neighbour::neighbour;
use crate::support::resp::Wire;
use crate::support::{Client, Server, Transcript, Waiter, eventually, now, replica_of, until};
use std::time::Duration;

const UNCONFIRMED: &str = "UNBLOCKED too few replicas have confirmed the commit in time: its \
                           commands may have run, so do not simply repeat them";

/// Returns a group in which `k` is held, and the beginning of a commit under that lock.
fn holding(settings: &[&str]) -> (Trio, String) {
    let trio = Trio::with(&[settings, &["appendonly yes"]].concat());
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    (trio, format!("LOCK.COMMIT k {token}"))
}

/// Makes a replica apply nothing. It stays connected, and reports its old offset.
fn pause(replica: &Server) -> Client {
    let mut client = replica.client();
    client.say("CLIENT PAUSE 600000 WRITE");
    client
}

/// Repeats a harmless commit until its replicas confirm it in time. Returns the reply as text.
pub fn in_time(wire: &mut Wire, commit: &str) -> String {
    eventually(commit, || {
        wire.send(format!("{commit}\r\n").as_bytes()).expect("the server listens");
        let reply = wire.reply().expect("a reply");
        let is_late = ["UNBLOCKED ", "QUARANTINE "].iter().any(|word| reply.starts_with(word));
        (!is_late).then_some(reply)
    })
}

#[test]
fn the_reply_comes_only_after_enough_replicas_have_the_writes() {
    let (trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    let mut wire = Wire::connect(trio.port(0));
    let [mut first, mut second] = [1, 2].map(|replica| pause(&trio.servers[replica]));
    let before = number(&mut master, "redislock_unconfirmed_replies");
    assert_eq!(master.error_of(&format!("{commit} 2 INCR early")), UNCONFIRMED);
    assert_eq!(master.text("GET early"), "1");
    assert_eq!(number(&mut master, "redislock_unconfirmed_replies"), before + 1);
    assert_eq!(in_time(&mut wire, &format!("{commit} REPLICAS 0 2 INCR early")), "[2]");

    first.say("CLIENT UNPAUSE");
    for value in 0..50 {
        let reply = in_time(&mut wire, &format!("{commit} 3 SET a {value} 3 SET b {value}"));
        assert_eq!(reply, "[OK, OK]");
        assert_eq!(first.texts("MGET a b"), [value.to_string(), value.to_string()]);
    }
    assert_eq!(master.error_of(&format!("{commit} REPLICAS 2 3 SET a x")), UNCONFIRMED);

    second.say("CLIENT UNPAUSE");
    for value in 0..50 {
        assert_eq!(in_time(&mut wire, &format!("{commit} REPLICAS 2 3 SET a {value}")), "[OK]");
        assert_eq!(
            [first.text("GET a"), second.text("GET a")],
            [value.to_string(), value.to_string()]
        );
    }
}

#[test]
fn without_the_option_a_commit_waits_until_the_second_replica_confirms_or_is_dropped() {
    let (trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    master.wait_for("redislock_counted_replicas", "2");
    let _second = pause(&trio.servers[2]);
    master.say(&format!("{commit} 2 INCR n"));
    assert_eq!(master.info("redislock_counted_replicas"), "1");
}

#[test]
fn after_release_the_next_holder_has_the_lock_at_once_and_its_commit_covers_the_earlier_writes() {
    let master = Server::start();
    let replica = replica_of(&master, &[]);
    let mut client = master.client();
    client.wait_for("redislock_counted_replicas", "1");
    let token = client.acquired("k", "alice", 30_000);
    client.say("LOCK.ACQUIRE k bob 30000 QUEUE 30000");
    let mut replica = pause(&replica);
    let [mut alice, mut bob] = [(); 2].map(|()| Wire::connect(master.port()));

    let commit = format!("LOCK.COMMIT k {token} RELEASE 2 INCR n\r\n");
    alice.send(commit.as_bytes()).expect("the server listens");
    until("alice waits for the replica", || client.info("blocked_clients") == "1");
    assert_eq!(client.text("LOCK.GUARD k OWNER bob GET n"), "1");
    let commit = format!("LOCK.COMMIT k {} RELEASE 2 GET n\r\n", client.number("LOCK.FENCE k"));
    bob.send(commit.as_bytes()).expect("the server listens");
    until("bob waits too", || client.info("blocked_clients") == "2");
    assert!(!client.exists("k"));

    replica.say("CLIENT UNPAUSE");
    assert_eq!(bob.reply().expect("a reply"), "[1]");
    assert_eq!(replica.text("GET n"), "1");
    assert!(!replica.exists("k"));
    assert_eq!(alice.reply().expect("a reply"), "[1]");
}

/// A note would bring bob's hold to the second replica, but not the writes that he has read.
#[test]
fn after_release_the_next_grant_waits_for_each_replica_that_the_commit_waits_for() {
    let (trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    master.wait_for("redislock_counted_replicas", "2");
    let mut second = pause(&trio.servers[2]);
    {
        // The rule outlasts the connection of the commit.
        let mut alice = Wire::connect(trio.port(0));
        alice.send(format!("{commit} RELEASE 2 INCR n\r\n").as_bytes()).expect("a connection");
        until("the commit has run", || master.exists("n"));
    }
    let reply = master.try_call(&["LOCK.ACQUIRE", "k", "bob", "30000"]);
    // On a slow machine, the master can have dropped the replica already.
    assert!(reply.is_err() || master.info("redislock_counted_replicas") == "1", "{reply:?}");
    confirmed(&mut master, "LOCK.ACQUIRE other carol 30000");

    second.say("CLIENT UNPAUSE");
    confirmed(&mut master, "LOCK.ACQUIRE k bob 30000");
}

/// Otherwise the client could act on data that a failover then loses.
#[test]
fn a_commit_that_only_reads_or_that_halts_waits_too() {
    let (trio, commit) = holding(&[]);
    let mut replicas = [1, 2].map(|replica| pause(&trio.servers[replica]));
    trio.client(0).say("SET n 1");
    let read = format!("{commit} 2 GET n");
    let halting = format!("{commit} 3 SET a 1 3 LPUSH n x");
    for mut waiter in [&read, &halting].map(|request| withheld_request(&trio, request)) {
        assert_eq!(waiter.reply(), format!("-{UNCONFIRMED}"));
    }
    replicas[0].say("CLIENT UNPAUSE");
    let mut wire = Wire::connect(trio.port(0));
    assert_eq!(in_time(&mut wire, &read), "[1]");
    assert!(in_time(&mut wire, &halting).starts_with("HALTED at command 2, "));
}

#[test]
fn a_receipt_settles_an_unconfirmed_commit() {
    let (trio, commit) = holding(&[]);
    let mut replicas = [1, 2].map(|replica| pause(&trio.servers[replica]));
    let request = format!("{commit} 5 XADD receipts 7-1 user alice 2 DECR stock");
    assert_eq!(trio.client(0).error_of(&request), UNCONFIRMED);
    replicas[0].say("CLIENT UNPAUSE");
    let reply = in_time(&mut Wire::connect(trio.port(0)), &request);
    assert!(reply.starts_with("HALTED at command 1, "), "{reply}");
    assert_eq!(replicas[0].text("GET stock"), "-1");
}

#[test]
fn replies_keep_their_types_through_the_wait() {
    let (trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    for line in ["HSET h f v", "ZADD z 0.5 a inf b", "SADD s a", "XADD x 1-1 f v"] {
        master.say(line);
    }
    let commands = [
        "HGETALL h",
        "ZRANGE z 0 -1 WITHSCORES",
        "SMEMBERS s",
        "XRANGE x - +",
        "GET none",
        "LPOP none 2",
        "TYPE h",
    ];
    for protocol in [2, 3] {
        let mut wire = Wire::connect(trio.port(0));
        let mut call = |line: &str| {
            wire.send(format!("{line}\r\n").as_bytes()).expect("the server listens");
            wire.raw_reply().expect("a reply").escape_ascii().to_string()
        };
        call(&format!("HELLO {protocol}"));
        let expected = format!("*7\\r\\n{}", commands.map(&mut call).concat());
        let request = format!("{commit} {}", counted(&commands));
        let reply =
            eventually("a confirmation", || Some(call(&request)).filter(|it| !it.starts_with('-')));
        assert_eq!(reply, expected);
    }
}

#[test]
fn with_too_few_replicas_nothing_runs() {
    let (mut trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    for (left, replicas) in [(1, 2), (0, 1)] {
        trio.servers[replicas].kill();
        trio.wait_for_replicas(0, left);
        let error = master.error_of(&format!("{commit} REPLICAS {replicas} 2 INCR n"));
        assert_eq!(error, "NOREPLICAS LOCK.COMMIT has run nothing: too few replicas are connected");
        assert!(!master.exists("n"));
        let fewer = format!("{commit} REPLICAS {left} 3 SET a 1");
        assert_eq!(in_time(&mut Wire::connect(trio.port(0)), &fewer), "[OK]");
    }
}

/// A process that exits with unread data resets its connection. ROLE omits that replica at once,
/// but the server closes the connection only in the next iteration of its event loop.
#[test]
fn a_replica_that_exits_with_unread_data_is_subtracted_once() {
    let (mut trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    let mut late = Waiter::asks(&trio.servers[0], "PING");
    assert_eq!(late.reply(), "+PONG");
    trio.signal(&[1], "STOP");
    master.say("SET unread 1");

    // One iteration runs all three commands. It ends with ROLE, because the commit waits.
    let mut busy = Wire::connect(trio.port(0));
    let pipeline = format!("DEBUG LOG asleep\r\nDEBUG SLEEP 0.5\r\n{commit} 2 INCR first\r\n");
    busy.send(pipeline.as_bytes()).expect("the server listens");
    until("the master sleeps", || trio.servers[0].log().contains("DEBUG LOG: asleep"));
    trio.servers[1].kill();
    late.say(&format!("{commit} 2 INCR second"));

    let reply = late.reply();
    assert!(reply == "*1" || reply == format!("-{UNCONFIRMED}"), "{reply}");
    assert_eq!(master.text("GET second"), "1");
    trio.wait_for_replicas(0, 1);
    let error = master.error_of(&format!("{commit} REPLICAS 2 2 INCR third"));
    assert!(error.starts_with("NOREPLICAS "), "{error}");
}

#[test]
fn a_master_in_doubt_runs_nothing_although_the_token_is_live() {
    let (trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    trio.begin_doubt();
    for replicas in 0..=2 {
        let error = master.error_of(&format!("{commit} REPLICAS {replicas} 2 INCR n"));
        assert!(error.starts_with("QUARANTINE "), "{error}");
    }
    assert!(!master.exists("n"));
}

/// Two of three replicas could confirm a commit, and the third be promoted.
#[test]
fn a_master_with_three_replicas_runs_nothing() {
    let (trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    let third = replica_of(&trio.servers[0], &SETTINGS);
    master.wait_for("redislock_quarantine_cause", "replicas");
    let error = master.error_of(&format!("{commit} REPLICAS 2 2 INCR n"));
    assert!(error.starts_with("QUARANTINE ") && error.contains("more than two"), "{error}");
    drop(third);
    assert_eq!(in_time(&mut Wire::connect(trio.port(0)), &format!("{commit} 2 GET n")), "[nil]");
}

#[test]
fn where_nothing_can_wait_a_commit_needs_replicas_0() {
    const REFUSED: &str = "ERR LOCK.COMMIT has run nothing: it cannot wait for a replica...";
    let (mut trio, commit) = holding(&[]);
    let mut at = Transcript::on(trio.servers.remove(0));
    let script = "EVAL \"return redis.pcall(unpack(ARGV))\" 0";
    at.check(&format!(
        "
        {script} {commit} 2 INCR n              -> {REFUSED}
        {script} {commit} REPLICAS 0 2 INCR n   -> [1]
        MULTI
        {commit} REPLICAS 0 2 INCR n            -> QUEUED
        {commit} 2 INCR n                       -> QUEUED
        EXEC                                    -> [[2], {REFUSED}
        "
    ));
    if !at.server.version().lets_subscribers_wait() {
        at.check(&format!("HELLO 3\nSUBSCRIBE channel\n{commit} 2 INCR n -> {REFUSED}"));
    }
    at.check("GET n -> 2");
}

/// A client library would repeat the commit after a word such as READONLY or TRYAGAIN.
#[test]
fn a_demotion_ends_the_wait_with_unblocked() {
    let (trio, commit) = holding(&[]);
    let _replicas = [1, 2].map(|replica| pause(&trio.servers[replica]));
    let mut alice = withheld_request(&trio, &format!("{commit} 2 INCR n"));
    trio.cut(0);
    let reply = alice.reply();
    assert!(reply.starts_with("-UNBLOCKED "), "{reply}");
}

#[test]
fn the_time_for_the_replicas_begins_after_the_last_command() {
    let (trio, commit) = holding(&[]);
    let mut wire = Wire::connect(trio.port(0));
    trio.client(0).say(&format!("SET text {}", "ab".repeat(1_000)));
    let slow = |count| counted(&[vec!["LCS text text LEN"; count], vec!["SET a 1"]].concat());
    let mut count = 1;
    until("a commit takes more than a second", || {
        count = (count * 3).min(999);
        let began = now();
        let reply = in_time(&mut wire, &format!("{commit} {}", slow(count)));
        assert!(reply.ends_with("2000, OK]"), "{reply}");
        began.elapsed() > Duration::from_millis(1_100)
    });
}

#[test]
fn clients_that_leave_while_they_wait_leave_no_replies_behind() {
    const MEGABYTE: u64 = 1 << 20;
    let (mut trio, commit) = holding(&[]);
    let mut master = trio.client(0);
    let _replicas = [1, 2].map(|replica| pause(&trio.servers[replica]));
    master.say(&format!("SETRANGE big {MEGABYTE} x"));
    let before = number(&mut master, "used_memory");
    let request = format!("{commit} 2 GET big");
    for _ in 0..20 {
        drop(withheld_request(&trio, &request));
    }
    // These stay until their time is over.
    for mut waiter in [(); 10].map(|()| withheld_request(&trio, &request)) {
        assert!(waiter.reply().starts_with("-UNBLOCKED "));
    }
    until("the replies are freed", || number(&mut master, "used_memory") < before + 5 * MEGABYTE);
    master.wait_for("blocked_clients", "0");
    trio.assert_healthy();
}

#[test]
fn the_reply_waits_for_a_replica_and_for_another_module() {
    let (trio, commit) = holding(&[neighbour()]);
    let mut master = trio.client(0);
    if !trio.servers[0].version().lets_modules_block_writers() {
        return;
    }
    let reply = eventually("a confirmation in time", || {
        master.say("DEL a b");
        master.say("NEIGHBOUR.HOLD");
        let mut wire = Wire::connect(trio.port(0));
        wire.send(format!("{commit} 2 INCR a 3 INCRBY b 7\r\n").as_bytes()).expect("it listens");
        until("the commit has run", || master.exists("b"));
        // The replicas confirm in order, so this reply shows that they have confirmed the commit.
        in_time(&mut Wire::connect(trio.port(0)), &format!("{commit} 2 GET b"));
        let has_waited = wire.is_silent();
        master.say("NEIGHBOUR.FREE");
        let reply = wire.reply().expect("a reply");
        (reply != UNCONFIRMED).then_some((has_waited, reply))
    });
    assert_eq!(reply, (true, "[1, 7]".into()));

    let _replicas = [1, 2].map(|replica| pause(&trio.servers[replica]));
    master.say("NEIGHBOUR.HOLD");
    assert_eq!(master.error_of(&format!("{commit} 2 INCR a")), UNCONFIRMED);
    master.say("NEIGHBOUR.FREE");
    assert_eq!(master.text("ECHO next"), "next");
}
