//! Sends commands with random arguments. Each command must get exactly one reply, and none may
//! cause an internal error.

use super::usage::{Usage, example, internal_names};
use crate::support::resp::{Wire, command};
use crate::support::{Server, cluster, random};

/// Possible arguments. BLOCK is left out, because it would block the connection.
const WORDS: [&str; 36] = [
    "k",
    "other",
    "string",
    "alice",
    "bob",
    "",
    "\0",
    "\r\n",
    "1",
    "7",
    "600000",
    "86400001",
    "0",
    "-1",
    "00",
    "+1",
    " 1",
    "1e3",
    "9007199254740991",
    "9007199254740992",
    "9223372036854775807",
    "9223372036854775808",
    "TOKEN",
    "RAISE",
    "raIse",
    "SHARED",
    "LIMIT",
    "COOLDOWN",
    "SESSION",
    "MATCH",
    "RESET",
    "REPLICAS",
    "2",
    "SET",
    "INCR",
    "GET",
];

fn argument(random: &mut fastrand::Rng) -> Vec<u8> {
    match random.u16(..1_000) {
        0 => vec![b'9'; 1 << 20],
        1..20 => vec![b'o'; random.usize(500..520)],
        20..80 => (0..random.usize(..40)).map(|_| random.u8(..)).collect(),
        _ => WORDS[random.usize(..WORDS.len())].into(),
    }
}

/// Returns a call of each command, which has all arguments that the command needs.
fn valid_calls(server: &Server) -> Vec<String> {
    let for_users = Usage::all(&mut server.client());
    let for_users = for_users.iter().map(|usage| example(&usage.shortest(), &["k"]));
    let internal = internal_names(server.client());
    for_users.chain(internal.iter().map(|name| format!("{name} k alice 60000"))).collect()
}

/// Returns a random command. Half of the random commands begin with valid arguments.
fn call(valid: &[String], random: &mut fastrand::Rng) -> Vec<Vec<u8>> {
    let valid = random.choice(valid).expect("a command");
    let mut call: Vec<Vec<u8>> = valid.split(' ').map(Vec::from).collect();
    let length = if random.bool() { random.usize(1..=call.len()) } else { 1 };
    call.truncate(length);
    call.extend((0..random.usize(..5)).map(|_| argument(random)));
    call
}

/// Sends `pipelines` times `length` random commands. Returns the number of errors and of other
/// replies.
fn converse(
    port: u16,
    valid: &[String],
    random: &mut fastrand::Rng,
    pipelines: usize,
    length: usize,
) -> [u32; 2] {
    let mut wire = Wire::connect(port);
    let mut replies = [0, 0];
    for _ in 0..pipelines {
        let calls: Vec<_> = (0..length).map(|_| call(valid, random)).collect();
        for call in &calls {
            let words: Vec<&[u8]> = call.iter().map(Vec::as_slice).collect();
            wire.send(&command(&words)).expect("the server listens");
        }
        for call in &calls {
            let reply = wire.raw_reply().expect("a reply");
            let shown =
                || call.iter().map(|word| word[..word.len().min(99)].escape_ascii().to_string());
            let is_bug = reply.windows(14).any(|part| part == b"internal error");
            assert!(!is_bug, "{:?}", shown().collect::<Vec<_>>());
            replies[usize::from(reply[0] != b'-')] += 1;
        }
        wire.send(b"PING\r\n").expect("the server listens");
        assert_eq!(wire.raw_reply().expect("a reply"), b"+PONG\r\n");
    }
    replies
}

#[test]
fn random_calls_get_exactly_one_reply() {
    let mut server = Server::start();
    server.client().say("SET string x");
    let [errors, others] = converse(server.port(), &valid_calls(&server), &mut random(), 250, 100);
    assert!(errors > 1_000 && others > 1_000, "{errors} errors, {others} others");
    server.assert_healthy();
}

/// With many connections at once, the server reads requests on its I/O threads. Newer servers also
/// look for the keys of a command there.
#[test]
fn random_calls_of_many_clients_do_not_harm_a_cluster() {
    let (mut server, mut client) = cluster::alone();
    client.say("CONFIG SET appendonly yes");
    let valid = &valid_calls(&server);
    let port = server.port();
    let mut random = random();
    std::thread::scope(|scope| {
        for _ in 0..32 {
            let mut random = random.fork();
            scope.spawn(move || converse(port, valid, &mut random, 400, 2));
        }
    });
    server.assert_healthy();
}

/// Redis 8.6 and newer look for the keys of a command on an I/O thread, while the main thread runs
/// other commands.
#[test]
fn wrong_key_counts_of_many_clients_get_errors() {
    let mut server = Server::with(&["appendonly yes"]);
    let port = server.port();
    std::thread::scope(|scope| {
        for number in 0..16 {
            let (call, expected): (&[u8], _) = match number % 2 {
                0 => (b"SET string x\r\n", "OK"),
                _ => (b"LOCK.MACQUIRE 9 k alice 1000\r\n", "ERR wrong number of arguments"),
            };
            scope.spawn(move || {
                let mut wire = Wire::connect(port);
                for _ in 0..200 {
                    wire.send(&call.repeat(20)).expect("the server listens");
                    for _ in 0..20 {
                        let reply = wire.reply().expect("a reply");
                        assert!(reply.starts_with(expected), "{reply}");
                    }
                }
            });
        }
    });
    server.assert_healthy();
}
