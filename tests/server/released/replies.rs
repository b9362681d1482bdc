//! Programs written for a released version keep working: each command, option, setting, field,
//! event and error of that version still exists, and its replies have the same form.
//!
//! `answers.txt` is a transcript with its own rules for comparing replies. The lines below a
//! request must appear in the reply, and the reply may have more lines.
//!
//! ```text
//! === redislock.quarantine yes                        a new server with these settings
//! LOCK.ACQUIRE k alice 60000
//!     number
//! bob waits: LOCK.ACQUIRE k bob 60000 BLOCK 0         on the connection `bob`, which blocks
//! LOCK.GUARD k {token} SET data x                     with the last token that a reply contained
//!     "OK"
//! LOCK.RELEASE k alice
//!     1
//! bob:                                                reads the next reply
//!     number
//! ```
//!
//! A line consists of the path to a value and the value. In a reply of the module, the path
//! contains the position of each field, because the order of the fields must not change. In a list
//! of maps or a set, `*` stands for the position. `number` and `text` stand for any value of their
//! type, and only the first word of an error is compared.
//!
//! The file contains only what programs can rely on, on every server. It has no replies that were
//! wrong in the released version. The file of a later release contains the additions of that
//! release.

use crate::support::resp::Wire;
use crate::support::transcript::reader::{Script, Step, rewritten};
use crate::support::{
    Client, Config, Group, Release, Server, blocked_clients, cluster, eventually,
};
use std::collections::BTreeMap;

for_each_release! {
    each_request_of_a_released_program_gets_the_same_kind_of_reply,
}

/// The one reply that a later version has changed on purpose, in its old and its new form. Since
/// 0.3.0, a master with confirmed grants and without replicas applies a RELEASE, but does not
/// confirm it.
const CHANGED: [&str; 2] = [
    "    error NOREPLICAS\nLOCK.RELEASE k carol\n    1\n",
    "    error NOREPLICAS\nLOCK.RELEASE k carol\n    error UNBLOCKED\nLOCK.FENCE k\n    nil\n",
];

/// A value in a reply.
struct Line {
    path: String,
    value: String,
    /// `number` or `text` instead of the value.
    kind: &'static str,
}

impl Line {
    fn with(&self, value: &str) -> String {
        format!("{}{value}", self.path)
    }

    fn is(&self, expected: &str) -> bool {
        self.with(&self.value) == expected || self.with(self.kind) == expected
    }

    /// Returns the line for `answers.txt`. Values that differ from run to run are left out.
    fn recorded(&self) -> String {
        let is_fixed = match self.kind {
            "number" => {
                let is_volatile = ["-ms", "redislock_"].iter().any(|name| self.path.contains(name));
                self.value.trim_start_matches('-').len() == 1 && !is_volatile
            }
            "text" => self.value.len() < 40 && !self.value.contains(' '),
            _ => true,
        };
        self.with(if is_fixed { &self.value } else { self.kind })
    }
}

struct Replay {
    server: Server,
    _replicas: Vec<Server>,
    watcher: Client,
    connections: BTreeMap<String, Wire>,
    token: String,
}

impl Replay {
    /// Starts a server with the settings in a heading, which are separated by semicolons. The
    /// heading `cluster` starts a cluster with a single server, and `confirmed` starts a master
    /// with confirmed grants and two replicas.
    fn new(heading: &str) -> Self {
        let (server, _replicas) = match heading {
            "cluster" => (cluster::alone().0, Vec::new()),
            "confirmed" => confirmed(),
            settings => {
                let settings = Vec::from_iter(settings.split(';').map(str::trim));
                (config(&settings).start(), Vec::new())
            }
        };
        let watcher = server.client();
        Self { server, _replicas, watcher, connections: BTreeMap::new(), token: String::new() }
    }

    /// Sends a request, and returns the lines of the reply.
    fn ask(&mut self, step: &Step<'_>) -> Vec<Line> {
        let (name, waits) = match step.sender.strip_suffix(" waits") {
            Some(name) => (name, true),
            None => (step.sender, false),
        };
        let port = self.server.port();
        let wire = self.connections.entry(name.into()).or_insert_with(|| Wire::connect(port));
        let call = step.command.replace("{token}", &self.token);
        let words: Vec<&[u8]> = call.split_whitespace().map(str::as_bytes).collect();
        let blocked = blocked_clients(&mut self.watcher);
        if !words.is_empty() {
            wire.send_command(&words).expect("the server listens");
        }
        let mut lines = Vec::new();
        if waits {
            eventually(step.line, || (blocked_clients(&mut self.watcher) > blocked).then_some(()));
            return lines;
        }
        let Ok(head) = wire.line() else {
            self.connections.remove(name);
            return vec![Line { path: String::new(), value: "no reply".into(), kind: "no reply" }];
        };
        read(wire, &head, "", call.starts_with("LOCK."), &mut lines);
        let is_token = |line: &&Line| line.kind == "number" && line.value.len() > 12;
        if let Some(token) = lines.iter().find(is_token) {
            self.token.clone_from(&token.value);
        }
        lines
    }
}

/// Describes a server for one case. With confirmed grants, a pause of a second changes the right
/// replies, and the frozen file has only those without a pause.
fn config(settings: &[&str]) -> Config {
    let config = Config::for_tests().with(settings);
    if settings.contains(&super::CONFIRM) { config.without_pauses() } else { config }
}

/// Starts a master with confirmed grants and its two replicas, and waits until it grants locks.
fn confirmed() -> (Server, Vec<Server>) {
    let settings = ["appendonly yes", "redislock.confirm-grants yes", "redislock.max-ttl-ms 60000"];
    let mut replicas = Group::start(&config(&settings), 3).servers;
    let master = replicas.remove(0);
    let mut client = master.client();
    eventually("a grant", || client.try_call(&["LOCK.ACQUIRE", "first", "alice", "60000"]).ok());
    eventually("a verdict", || (client.info("redislock_one_holder") == "ok").then_some(()));
    (master, replicas)
}

/// Reads the rest of a reply that begins with `head`.
fn read(wire: &mut Wire, head: &[u8], path: &str, is_own: bool, lines: &mut Vec<Line>) {
    let mark = head[0];
    let rest = String::from_utf8_lossy(&head[1..]).into_owned();
    let count = rest.parse::<usize>();
    let mut add = |path: &str, value: String, kind| {
        let path = if path.is_empty() { String::new() } else { format!("{}: ", path.trim_end()) };
        lines.push(Line { path, value, kind });
    };
    match (mark, count) {
        (b'_', _) | (b'$' | b'*', Err(_)) => add(path, "nil".into(), "nil"),
        (b':', _) => add(path, rest, "number"),
        (b'-', _) => {
            let word = rest.split(' ').next().unwrap_or_default();
            add(path, format!("error {word}"), "error");
        }
        (b'%' | b'*' | b'~' | b'>', Ok(0)) => add(path, "empty".into(), "empty"),
        (b'%', Ok(count)) => {
            for position in 1..=count {
                let name = wire.reply().expect("a name");
                let head = wire.line().expect("a value");
                let position = if is_own { format!("{position} ") } else { String::new() };
                read(wire, &head, &format!("{path}{position}{name} "), is_own, lines);
            }
        }
        (b'*' | b'~' | b'>', Ok(count)) => {
            for position in 1..=count {
                let head = wire.line().expect("a value");
                let is_ordered = mark != b'~' && head[0] != b'%';
                let position = if is_ordered { position.to_string() } else { "*".into() };
                read(wire, &head, &format!("{path}{position} "), is_own, lines);
            }
        }
        (b'$' | b'=', Ok(count)) => {
            let mut text = wire.bytes(count + 2).expect("a text");
            text.truncate(count);
            let text = String::from_utf8_lossy(&text).into_owned();
            if !text.contains("\r\n") {
                return add(path, format!("{text:?}"), "text");
            }
            // The reply of INFO. Its fields are numbered, because their order must not change.
            let fields = text.lines().filter_map(|line| line.split_once(':'));
            let fields = fields.filter(|(name, _)| name.starts_with("redislock_"));
            for (position, (name, value)) in fields.enumerate() {
                let kind = if value.parse::<u64>().is_ok() { "number" } else { "text" };
                add(&format!("{} {name}", position + 1), value.to_owned(), kind);
            }
        }
        _ => add(path, format!("{rest:?}"), "text"),
    }
}

/// Sends all requests. Returns each of them with the lines of its reply.
fn replay<'a>(script: &'a Script<'a>) -> Vec<(&'a Step<'a>, Vec<Line>)> {
    let mut replies = Vec::new();
    for case in &script.cases {
        let mut server = Replay::new(case.heading);
        replies.extend(case.steps.iter().map(|step| (step, server.ask(step))));
    }
    replies
}

fn each_request_of_a_released_program_gets_the_same_kind_of_reply(release: Release) {
    let text = release.read_text("answers.txt").replace(CHANGED[0], CHANGED[1]);
    let script = Script::parse(text.lines());
    let mut failures = Vec::new();
    for (step, reply) in replay(&script) {
        let mut missing = step.expected.clone();
        missing.retain(|expected| !reply.iter().any(|line| line.is(expected)));
        if !missing.is_empty() {
            let seen: Vec<String> = reply.iter().map(|line| line.with(&line.value)).collect();
            failures.push(format!("{step}\n  lacks {missing:?}\n  in {seen:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Returns the requests of `answers.txt` with the replies of the module under test.
pub fn record(release: Release) -> String {
    let text = release.read_text("answers.txt");
    let script = Script::parse(text.lines());
    let mut recorded = Vec::new();
    for (step, reply) in replay(&script) {
        recorded.push((step, reply.iter().map(Line::recorded).collect()));
    }
    rewritten(&text, &recorded)
}
