//! Runs every command that `LOCK.GUARD` allows, on keys of every type. Each guarded command must
//! get exactly one reply, identical to the reply without the guard.

use super::{alone_and_beside, beside};
use crate::support::resp::Wire;
use crate::support::{Client, Server, eventually};
use std::collections::BTreeSet;

/// Commands that create a key of each type. The set has only one member, so that commands such as
/// SPOP always return the same member.
const FILL: &str = "SET string 41
    RPUSH list a
    HSET hash f 1
    SADD set a
    ZADD sorted 1 a
    GEOADD places 13 38 a
    XADD stream 1-1 f v
    XGROUP CREATE stream group 0
    XREADGROUP GROUP group c STREAMS stream >";

pub const KEYS: [&str; 8] =
    ["string", "list", "hash", "set", "sorted", "places", "stream", "nothing"];

/// The arguments to try with each command. `K` stands for a key. A ttl of `9999` is so long that no
/// key expires during the test.
pub const ARGS: [&str; 57] = [
    "K",
    "K 9999",
    "K x",
    "K 9999 1",
    "K f x",
    "K f 1",
    "K x 1",
    "K 0 x",
    "K 0 -1",
    "K 0 9",
    "K - +",
    "K a",
    "K a a",
    "K a x",
    "K K",
    "K other",
    "K other a",
    "K other LEFT RIGHT",
    "K BEFORE a x",
    "K 13 38 x",
    "K 13 38 9 km",
    "K a 9 km",
    "K group 1-1",
    "K group c 0 1-1",
    "K group c 0 0",
    "K 5-1 f v",
    "K 1-1",
    "K 9-9",
    "K MAXLEN 1",
    "K GET u8 0",
    "NOT other K",
    "1 K LEFT",
    "1 K MIN",
    "other K",
    "other 1 K",
    "other K 0 -1",
    "other K FROMLONLAT 13 38 BYRADIUS 9 km",
    "K 0",
    "K 41",
    "K 1",
    "K FIELDS 1 f",
    "K FIELDS 1 f x",
    "K 9999 FIELDS 1 f",
    "K 0 \"\\x00\\x03\\x61\\x62\\x63\\x0a\\x00\\xd9\\xac\\x30\\x3d\\x41\\x72\\xa2\\xe2\"",
    "K IDS 1 1-1",
    "K group DELREF IDS 1 1-1",
    "K group FAIL IDS 1 1-1",
    "K IDMP-DURATION 9",
    "K 9 x",
    "K IFEQ 41",
    "1 K x",
    "CREATE K g 0",
    "K MEMBERS 1 a",
    "K 9999 MEMBERS 1 a",
    "K other MIN",
    "K other MEMBERS 1 a",
    "K a FIELDS 1 f x",
];

/// Additional arguments for commands with several keys.
const PAIRS: [&str; 3] = ["other x K x", "2 other x K x", "2 other K"];

const REFUSED: &[u8] = b"-ERR LOCK.GUARD runs plain data commands only";

/// Returns the commands that LOCK.GUARD allows on this server, whatever their arguments.
fn guarded_commands(server: &Server) -> Vec<String> {
    let mut client = server.client();
    let token = client.acquired("k", "alice", 60_000);
    let mut names = client.texts("COMMAND LIST");
    names.retain(|name| !name.contains('|'));
    assert!(names.len() > 200, "{names:?}");
    let mut wire = Wire::connect(server.port());
    names.retain(|name| {
        wire.send(format!("LOCK.GUARD k {token} {name}\r\n").as_bytes())
            .expect("the server listens");
        !wire.raw_reply().expect("a reply").starts_with(REFUSED)
    });
    assert_eq!(client.fence("k"), Some(token));
    client.release("k", "alice");
    names
}

/// Returns the names of the commands that match a filter of COMMAND LIST.
fn listed(client: &mut Client, filter: &str) -> BTreeSet<String> {
    let names = client.texts(&format!("COMMAND LIST FILTERBY {filter}"));
    let command = |name: String| name.split('|').next().unwrap_or_default().to_owned();
    names.into_iter().map(command).collect()
}

/// Returns the commands of an ACL category that LOCK.GUARD allows on this server.
pub fn guarded_in(server: &Server, category: &str) -> Vec<String> {
    let members = listed(&mut server.client(), &format!("ACLCAT {category}"));
    let mut commands = guarded_commands(server);
    commands.retain(|name| members.contains(name));
    commands
}

/// Checks that LOCK.GUARD allows all commands of an ACL category, except `not_plain`, commands that
/// can block, and commands of modules.
fn assert_all_are_classified(category: &str, not_plain: &[&str]) {
    alone_and_beside(|settings| {
        let server = Server::with(settings);
        let mut list = |filter: &str| listed(&mut server.client(), filter);
        let mut expected = list(&format!("ACLCAT {category}"));
        for others in ["ACLCAT blocking", "MODULE redislock", "MODULE vectorset"].map(&mut list) {
            expected.retain(|name| !others.contains(name));
        }
        expected.retain(|name| !not_plain.contains(&name.as_str()));
        assert_eq!(BTreeSet::from_iter(guarded_in(&server, category)), expected);
    });
}

/// Commands that write, but not only to the keys that they name. BLESS changes a rule of eviction,
/// and HIMPORT needs the state of a connection.
const NOT_PLAIN: [&str; 12] = [
    "bless",
    "cluster",
    "flushall",
    "flushdb",
    "function",
    "himport",
    "migrate",
    "pfdebug",
    "restore-asking",
    "swapdb",
    "trimslots",
    "xidmprecord",
];

#[test]
fn no_plain_write_is_forgotten() {
    assert_all_are_classified("write", &NOT_PLAIN);
}

/// Commands that read, but name no key. Of MEMORY, only MEMORY USAGE names one.
const KEYLESS_READS: [&str; 7] =
    ["clusterscan", "dbsize", "keys", "lolwut", "memory", "randomkey", "scan"];

#[test]
fn no_plain_read_is_forgotten() {
    assert_all_are_classified("read", &KEYLESS_READS);
}

#[test]
fn each_guarded_command_is_a_read_or_a_write() {
    let server = Server::start();
    let both = [guarded_in(&server, "read"), guarded_in(&server, "write")].concat();
    assert_eq!(BTreeSet::from_iter(both), BTreeSet::from_iter(guarded_commands(&server)));
}

/// Returns the calls that reset all keys.
fn fill() -> Vec<String> {
    let delete = format!("DEL other {}", KEYS.join(" "));
    [&*delete].into_iter().chain(FILL.lines()).map(str::to_owned).collect()
}

/// Resets all keys.
pub fn refill(wire: &mut Wire) {
    assert!(replies(wire, &fill()).iter().all(|reply| reply[0] != b'-'));
}

/// Sends all calls in one pipeline, and returns their replies.
pub fn replies(wire: &mut Wire, calls: &[String]) -> Vec<Vec<u8>> {
    wire.send((calls.join("\r\n") + "\r\nPING\r\n").as_bytes()).expect("the server listens");
    let replies = calls.iter().map(|_| wire.raw_reply().expect("a reply")).collect();
    assert_eq!(wire.raw_reply().expect("a reply"), b"+PONG\r\n");
    replies
}

pub fn assert_same_replies(calls: &[String], expected: &[Vec<u8>], seen: &[Vec<u8>]) {
    for (call, (expected, seen)) in calls.iter().zip(expected.iter().zip(seen)) {
        let shown = seen.escape_ascii();
        let right = expected.escape_ascii();
        assert!(seen == expected, "{call}: {shown} and not {right}");
    }
}

/// Compares one server that runs plain writes with two servers that run guarded writes. The last
/// server has the neighbour. `reads.rs` compares the reads.
fn compare(protocol: u8) {
    let mut servers = [Server::start(), Server::start(), Server::with(&beside())];
    let mut clients = servers.each_ref().map(Server::client);
    let mut wires = servers.each_ref().map(|server| Wire::connect(server.port()));
    for wire in &mut wires {
        wire.send(format!("HELLO {protocol}\r\n").as_bytes()).expect("the server listens");
        wire.raw_reply().expect("a greeting");
    }
    let commands = guarded_in(&servers[0], "write");
    assert!(commands.len() > 75, "{commands:?}");
    let tokens = clients.each_mut().map(|client| client.acquired("k", "alice", 600_000));
    let args = KEYS.iter().flat_map(|key| ARGS.iter().map(|args| args.replace('K', key)));
    let args: Vec<String> = args.collect();
    for command in commands {
        wires.iter_mut().for_each(refill);
        let alone: Vec<String> = args.iter().map(|args| format!("{command} {args}")).collect();
        let expected = replies(&mut wires[0], &alone);
        for (wire, token) in wires.iter_mut().zip(tokens).skip(1) {
            let guarded: Vec<String> =
                alone.iter().map(|call| format!("LOCK.GUARD k {token} {call}")).collect();
            let seen = replies(wire, &guarded);
            assert_same_replies(&alone, &expected, &seen);
        }
        let has_worked = expected.iter().any(|reply| reply[0] != b'-');
        assert!(has_worked, "no arguments suit {command}");
        // PSETEX may have created a key that expires soon, so the servers with and without the
        // guard can differ for a moment.
        eventually(&format!("{command} has done the same"), || {
            let call = format!("DEBUG DIGEST-VALUE {} other", KEYS.join(" "));
            let [one, two, three] = clients.each_mut().map(|client| client.say(&call));
            (one == two && one == three).then_some(())
        });
    }
    assert_eq!(clients.each_mut().map(|client| client.fence("k")), tokens.map(Some));
    servers.iter_mut().for_each(Server::assert_healthy);
}

#[test]
fn every_guarded_write_has_its_own_reply_in_resp2() {
    compare(2);
}

#[test]
fn every_guarded_write_has_its_own_reply_in_resp3() {
    compare(3);
}

/// Returns a call of `command` for each key whose type the command refuses.
fn calls_of_wrong_types(command: &str, wire: &mut Wire) -> Vec<String> {
    let mut found = Vec::new();
    // Some arguments create further keys.
    let reset = [vec!["FLUSHALL".to_owned()], fill()].concat();
    let is_wrong = |reply: &Vec<u8>| reply.starts_with(b"-WRONGTYPE");
    for key in KEYS {
        let calls = ARGS.map(|args| format!("{command} {}", args.replace('K', key)));
        let calls = [&reset[..], &calls].concat();
        let Some(first) = replies(wire, &calls).iter().position(is_wrong) else { continue };
        // An earlier call may have changed the type, so the call must also fail on fresh keys.
        let again = [&reset[..], &calls[first..=first]].concat();
        if replies(wire, &again).last().is_some_and(is_wrong) {
            found.push(calls[first].clone());
        }
    }
    found
}

/// Returns the calls of [`calls_of_wrong_types`] for each guarded command that has some.
fn all_calls_of_wrong_types() -> Vec<Vec<String>> {
    let server = Server::with(&["io-threads 1"]);
    let mut wire = Wire::connect(server.port());
    let commands = guarded_commands(&server);
    let calls = commands.iter().map(|command| calls_of_wrong_types(command, &mut wire));
    calls.filter(|calls| !calls.is_empty()).collect()
}

/// The server runs all guarded commands in the same few temporary clients, so a reply that is left
/// in such a client reaches the next caller.
#[test]
fn two_clients_in_one_turn_get_their_own_replies_for_keys_of_wrong_types() {
    let all = all_calls_of_wrong_types();
    assert!(all.len() > 50 && all.concat().contains(&"getdel hash".to_owned()), "{all:?}");
    alone_and_beside(|settings| {
        let mut server = Server::with(settings);
        let mut client = server.client();
        let mut wires = [(); 2].map(|()| Wire::connect(server.port()));
        refill(&mut wires[0]);
        let token = client.acquired("k", "alice", 600_000);
        let guard = |call: &String| format!("LOCK.GUARD k {token} {call}\r\n");
        for (count, calls) in (1..).zip(&all) {
            // The end of the pause lets both pipelines run in the same turn.
            client.say("CLIENT PAUSE 600000 WRITE");
            for (number, wire) in wires.iter_mut().enumerate() {
                let last = guard(&format!("INCR count:{number}"));
                let pipeline: String = calls.iter().map(guard).chain([last]).collect();
                wire.send(pipeline.as_bytes()).expect("the server listens");
            }
            eventually("both wait", || (client.info("blocked_clients") == "2").then_some(()));
            client.say("CLIENT UNPAUSE");
            for wire in &mut wires {
                for call in calls {
                    let reply = wire.reply().expect("a reply");
                    assert!(reply.starts_with("WRONGTYPE"), "{call}: {reply}");
                }
                assert_eq!(wire.reply().expect("a reply"), format!("{count}"), "{calls:?}");
            }
        }
        for wire in &mut wires {
            assert_eq!(replies(wire, &["ECHO end".to_owned()]), [b"$3\r\nend\r\n"]);
        }
        server.assert_healthy();
    });
}

#[test]
fn no_guarded_command_changes_the_key_of_the_lock() {
    alone_and_beside(|settings| {
        let server = Server::with(settings);
        let mut client = server.client();
        let mut wire = Wire::connect(server.port());
        let token = client.acquired("lock", "alice", 600_000);
        for command in guarded_commands(&server) {
            let args = ARGS.iter().chain(&PAIRS).map(|args| args.replace('K', "lock"));
            let call = |args| format!("LOCK.GUARD lock {token} {command} {args}");
            replies(&mut wire, &args.map(call).collect::<Vec<_>>());
            assert_eq!(client.fence("lock"), Some(token), "{command}");
        }
    });
}
