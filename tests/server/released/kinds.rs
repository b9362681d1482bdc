//! Locks of every kind that the module stores, and a readable description of them.

use crate::support::info::{field, integer, list};
use crate::support::{Client, Server, Waiter, eventually};
use redis::Value;

/// 24 hours, the longest lease that a server allows by default.
const DAY: u64 = 86_400_000;

/// The connections that hold or await the locks of [`fill`].
#[derive(Default)]
pub struct Connections {
    sessions: Vec<Client>,
    waiters: Vec<Waiter>,
}

/// Creates locks of every kind in three databases. A server with `redislock.replicate-queue yes`
/// also stores their wait queues. Calls `halfway` when the first half of the locks exists, for
/// example to rewrite the AOF or to start a replica. Some of the later commands change or end the
/// locks of the first half.
pub fn fill(server: &Server, halfway: impl FnOnce(&mut Client)) -> Connections {
    let mut client = server.client();
    let mut connections = Connections::default();
    add(server, &mut client, 0, &mut connections);
    for line in [
        "SELECT 5".to_owned(),
        format!("LOCK.ACQUIRE exclusive alice {DAY}"),
        format!("LOCK.ACQUIRE released alice {DAY} COOLDOWN {DAY}"),
        format!("LOCK.ACQUIRE deleted alice {DAY}"),
        format!("LOCK.ACQUIRE renamed alice {DAY}"),
        format!("LOCK.ACQUIRE some-released ann {DAY} SHARED"),
        format!("LOCK.ACQUIRE some-released ben {DAY} SHARED"),
        "LOCK.ACQUIRE extended alice 3600000".into(),
        format!("LOCK.ACQUIRE shortened alice {DAY}"),
    ] {
        client.say(&line);
    }
    halfway(&mut client);
    add(server, &mut client, 1, &mut connections);
    client.say("SELECT 5");
    for line in [
        "LOCK.RELEASE released alice",
        "DEL deleted",
        "RENAME renamed moved",
        "LOCK.RELEASE some-released ben",
        "LOCK.EXTEND extended alice 86400000",
        "LOCK.EXTEND shortened alice 7200000 EXACT",
        "MULTI",
        "LOCK.ACQUIRE in-transaction alice 86400000",
        "LOCK.RELEASE exclusive alice",
        "LOCK.ACQUIRE exclusive bob 86400000",
        "EXEC",
        "SWAPDB 5 9",
    ] {
        client.say(line);
    }
    connections
}

/// Creates one lock of each kind in a database.
fn add(server: &Server, client: &mut Client, db: u32, connections: &mut Connections) {
    client.say(&format!("SELECT {db}"));
    let ended = |client: &mut Client| -> u64 {
        let counters = ["redislock_expired_leases", "redislock_session_ends"];
        counters.iter().map(|name| client.info(name).parse::<u64>().expect("a number")).sum()
    };
    let ended_before = ended(client);
    for line in [
        format!("LOCK.ACQUIRE exclusive alice {DAY}"),
        format!("LOCK.ACQUIRE shared ann {DAY} SHARED"),
        "LOCK.ACQUIRE shared ben 43200000 SHARED".into(),
        format!("LOCK.ACQUIRE limit ann {DAY} LIMIT 3"),
        format!("LOCK.ACQUIRE limit ben {DAY} LIMIT 4"),
        format!("LOCK.MACQUIRE 3 several:a several:b several:c alice {DAY}"),
        format!("LOCK.ACQUIRE cooldown:pending alice {DAY} COOLDOWN 3600000"),
        format!("LOCK.ACQUIRE cooldown:running alice 1 COOLDOWN {DAY}"),
        format!("LOCK.ACQUIRE cooldown:shared ann 1 SHARED COOLDOWN {DAY}"),
        format!("LOCK.ACQUIRE cooldown:shared ben {DAY} SHARED"),
        format!("LOCK.ACQUIRE with-ttl alice {DAY}"),
        // The first day of 2100.
        "EXPIREAT with-ttl 4102444800".into(),
        format!("LOCK.ACQUIRE queue alice {DAY}"),
    ] {
        client.say(&line);
    }
    // The time in the raised token is 20 minutes ahead of the clock, or 40 minutes in the second
    // database.
    let raised = client.acquired("raised", "alice", DAY) + (1_200_000 << 12);
    client.say(&format!("LOCK.EXTEND raised alice {DAY} RAISE {raised}"));
    for (key, owner) in [
        (&b"owner:1"[..], &b"x"[..]),
        (b"owner:512", &[b'o'; 512]),
        (b"owner:\x00\r\n\xff", b"\x00\r\n\xff \"'\\"),
    ] {
        client.call(&[b"LOCK.ACQUIRE".as_slice(), key, owner, DAY.to_string().as_bytes()]);
    }
    // One connection stays open, and the other one closes.
    for key in ["session:open", "session:closed"] {
        let mut session = server.client();
        session.say(&format!("SELECT {db}"));
        session.say(&format!("LOCK.ACQUIRE {key} alice {DAY} SESSION COOLDOWN {DAY}"));
        if key == "session:open" {
            connections.sessions.push(session);
        }
    }
    queue(server, client, db, connections);
    eventually("two leases expire, and a session ends", || {
        (ended(client) == ended_before + 3).then_some(())
    });
}

/// Adds waiters with every option to the queue of the lock `queue`.
fn queue(server: &Server, client: &mut Client, db: u32, connections: &mut Connections) {
    client.say("LOCK.ACQUIRE queue bob 60000 QUEUE 86400000 NOTIFY grants COOLDOWN 5000");
    let token = client.fence("queue").expect("alice holds it");
    let mut carol = Waiter::asks(server, &format!("SELECT {db}"));
    assert_eq!(carol.reply(), "+OK");
    carol.waits(client, &format!("LOCK.ACQUIRE queue carol 60000 BLOCK 0 RAISE {token}"));
    connections.waiters.push(carol);
    for line in [
        "LOCK.ACQUIRE queue gone 60000 QUEUE 86400000",
        "LOCK.MACQUIRE 2 queue free dave 60000 QUEUE 43200000",
        "LOCK.ACQUIRE queue eve 60000 QUEUE 43200000 SHARED",
        "LOCK.ACQUIRE queue fay 60000 QUEUE 43200000 LIMIT 2",
        "LOCK.RELEASE queue gone",
    ] {
        client.say(line);
    }
    for owner in [&[b'o'; 512][..], b"\x00\r\n\xff"] {
        client.call(&[&b"LOCK.ACQUIRE"[..], b"queue", owner, b"60000", b"QUEUE", b"86400000"]);
    }
}

/// Returns all locks of a server as text, with one line for each holder and each waiter. Times are
/// in minutes, rounded up, so that they do not depend on the speed of a test.
pub fn describe(client: &mut Client) -> String {
    let Value::Array(reply) = client.say("LOCK.LIST 0 COUNT 10000") else { panic!("no list") };
    let Value::Array(locks) = &reply[1] else { panic!("no list: {reply:?}") };
    let mut keys: Vec<(i64, &[u8])> =
        locks.iter().map(|lock| (integer(lock, "db"), bytes(field(lock, "key")))).collect();
    keys.sort_unstable();
    let mut text = String::new();
    for (db, key) in keys {
        client.say(&format!("SELECT {db}"));
        let info = client.call(&[b"LOCK.INFO".as_slice(), key]);
        let expiry = client.call(&[b"EXPIRETIME".as_slice(), key]);
        text += &format!("db {db}, key {}: {}", key.escape_ascii(), mode(&info));
        if let Value::Int(time @ 0..) = expiry {
            text += &format!(", with a TTL until {time}");
        }
        for line in list(&info, "held-by").iter().map(holder) {
            text += &format!("\n    {line}");
        }
        for line in list(&info, "queue").iter().map(waiter) {
            text += &format!("\n    waits: {line}");
        }
        text += "\n";
    }
    client.say("SELECT 0");
    text
}

/// Returns a text of [`describe`] without its lines for waiters.
pub fn without_waiters(locks: &str) -> String {
    locks.split_inclusive('\n').filter(|line| !line.contains("waits: ")).collect()
}

fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::BulkString(bytes) => bytes,
        other => panic!("not a text: {other:?}"),
    }
}

fn mode(of: &Value) -> String {
    let mode = String::from_utf8_lossy(bytes(field(of, "mode"))).into_owned();
    match field(of, "limit") {
        Value::Int(limit) => format!("{mode} {limit}"),
        _ => mode,
    }
}

fn minutes(of: &Value, name: &str) -> i64 {
    (integer(of, name) + 59_999) / 60_000
}

fn holder(hold: &Value) -> String {
    let owner = bytes(field(hold, "owner"));
    let stage = bytes(field(hold, "stage"));
    format!(
        "{} {}, token {}, {} min left, cooldown {} min",
        stage.escape_ascii(),
        owner.escape_ascii(),
        integer(hold, "token"),
        minutes(hold, "ttl-ms"),
        minutes(hold, "cooldown-ms"),
    )
}

/// Describes a waiter. If a waiter with BLOCK comes from a file or a master, its `keep-ms` is at most
/// ten seconds, or nil.
fn waiter(waiter: &Value) -> String {
    let owner = bytes(field(waiter, "owner")).escape_ascii();
    let keep = match field(waiter, "keep-ms") {
        Value::Int(10_001..) => format!("QUEUE {} min", minutes(waiter, "keep-ms")),
        _ => "BLOCK".into(),
    };
    format!("{owner}, {}, {keep}", mode(waiter))
}
