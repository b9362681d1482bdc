//! A commit keeps the replies of its commands, and sends them later. They must equal the replies of
//! the plain commands.

use super::counted;
use crate::guard::neighbour::beside;
use crate::guard::reads::{calls_of, guarded_reads};
use crate::guard::scan::{ARGS, KEYS, guarded_in, refill, replies};
use crate::support::resp::Wire;
use crate::support::{Server, random};

const REFUSED: &[u8] = b"-ERR LOCK.COMMIT has run nothing: ";

/// A server whose lock is held, and a connection to it.
struct Site {
    server: Server,
    wire: Wire,
    token: i64,
}

impl Site {
    fn start(protocol: u8, settings: &[&str]) -> Self {
        let server = Server::with(settings);
        let token = server.client().acquired("lock", "alice", 3_600_000);
        let mut wire = Wire::connect(server.port());
        replies(&mut wire, &[format!("HELLO {protocol}")]);
        Self { server, wire, token }
    }

    fn commit(&self, commands: &[impl AsRef<str>]) -> String {
        format!("LOCK.COMMIT lock {} {}", self.token, counted(commands))
    }

    /// Some arguments create further keys, so this deletes all, and acquires the lock again.
    fn reset(&mut self) {
        let mut client = self.server.client();
        client.say("FLUSHALL");
        self.token = client.acquired("lock", "alice", 3_600_000);
        refill(&mut self.wire);
    }

    fn digests(&self) -> redis::Value {
        self.server.client().say(&format!("DEBUG DIGEST-VALUE {} other", KEYS.join(" ")))
    }
}

/// Returns the reply of a commit whose commands have these replies.
fn expected(plain: &[Vec<u8>]) -> Vec<u8> {
    let count = plain.len();
    match plain[count - 1].strip_prefix(b"-") {
        Some(error) => {
            let start =
                format!("-HALTED at command {count}, so only the commands before it have run: ");
            [start.as_bytes(), error].concat()
        }
        None => [format!("*{count}\r\n").into_bytes(), plain.concat()].concat(),
    }
}

/// Returns the lines of a reply. Spells each double of RESP3 in the same way.
fn lines(reply: &[u8]) -> Vec<String> {
    let spelt = |line: &str| match line.strip_prefix(',').map(str::parse::<f64>) {
        Some(Ok(double)) => format!(",{double}"),
        _ => line.to_owned(),
    };
    reply.escape_ascii().to_string().split("\\r\\n").map(spelt).collect()
}

/// Commits each call by itself, and compares the replies with those of the plain calls.
fn assert_same(site: &mut Site, calls: &[String], plain: Vec<Vec<u8>>) {
    let commits = Vec::from_iter(calls.iter().map(|call| site.commit(&[call])));
    let committed = replies(&mut site.wire, &commits);
    for (call, (alone, seen)) in calls.iter().zip(plain.into_iter().zip(committed)) {
        let is_refused = alone[0] == b'-' && seen.starts_with(REFUSED);
        let expected = expected(&[alone]);
        if !is_refused && seen != expected {
            assert_eq!(lines(&seen), lines(&expected), "{call}");
        }
    }
}

fn compare(protocol: u8) {
    let mut site = Site::start(protocol, &[]);
    refill(&mut site.wire);
    for command in guarded_reads(&site.server) {
        let calls = calls_of(&command, &KEYS);
        let plain = replies(&mut site.wire, &calls);
        assert_same(&mut site, &calls, plain);
    }
    for command in guarded_in(&site.server, "write") {
        let args = KEYS.iter().flat_map(|key| ARGS.map(|args| args.replace('K', key)));
        let calls = Vec::from_iter(args.map(|args| format!("{command} {args}")));
        site.reset();
        let plain = replies(&mut site.wire, &calls);
        site.reset();
        assert_same(&mut site, &calls, plain);
    }
    site.server.assert_healthy();
}

#[test]
fn every_command_has_its_own_reply_in_resp2() {
    compare(2);
}

#[test]
fn every_command_has_its_own_reply_in_resp3() {
    compare(3);
}

/// Some of these fail on some keys, and the last three are always refused.
const CALLS: [&str; 20] = [
    "SET K 1",
    "INCR K",
    "GET K",
    "GETDEL K",
    "DEL K",
    "TYPE K",
    "RENAME K other",
    "RENAME other K",
    "RPUSH K a",
    "LPOP K 2",
    "HSET K f 2",
    "HGETALL K",
    "SADD K a",
    "SMEMBERS K",
    "ZINCRBY K 0.1 a",
    "ZRANGE K 0 -1 WITHSCORES",
    "XRANGE K - +",
    "SET K",
    "DEL K lock",
    "FLUSHALL",
];

/// The model sends the commands one by one, until one fails.
#[test]
fn a_random_commit_does_what_its_commands_do_or_nothing() {
    let mut random = random();
    let protocol = random.u8(2..=3);
    let mut model = Site::start(protocol, &[]);
    let mut site = Site::start(protocol, &beside());
    let mut outcomes = [0; 3];
    for round in 0..1_000 {
        if round % 20 == 0 {
            assert_eq!(site.digests(), model.digests());
            refill(&mut model.wire);
            refill(&mut site.wire);
        }
        let picks = Vec::from_iter((0..random.usize(1..6)).map(|_| random.usize(..CALLS.len())));
        let call = |pick: &usize| CALLS[*pick].replace('K', KEYS[random.usize(..KEYS.len())]);
        let calls = Vec::from_iter(picks.iter().map(call));
        let commit = [site.commit(&calls)];
        let seen = replies(&mut site.wire, &commit).remove(0);
        if let Some(index) = picks.iter().position(|pick| *pick >= CALLS.len() - 3) {
            let refusal = [REFUSED, format!("command {} ", index + 1).as_bytes()].concat();
            assert!(seen.starts_with(&refusal), "{commit:?}: {}", seen.escape_ascii());
            outcomes[0] += 1;
            continue;
        }
        let mut plain = Vec::new();
        for call in calls.chunks(1) {
            plain.extend(replies(&mut model.wire, call));
            if plain.last().is_some_and(|reply| reply[0] == b'-') {
                break;
            }
        }
        assert_eq!(lines(&seen), lines(&expected(&plain)), "{commit:?}");
        outcomes[if seen[0] == b'-' { 1 } else { 2 }] += 1;
    }
    assert_eq!(site.digests(), model.digests());
    assert!(outcomes.iter().all(|count| *count > 50), "refused, halted, done: {outcomes:?}");
    site.server.assert_healthy();
}
