//! Runs the redis-cli examples on all pages, and compares the replies.
//!
//! A dialogue is a code block marked `console`, in which each command follows the prompt `redis> `.
//! Each dialogue runs on a new, empty server. Tokens differ from run to run, so the test replaces
//! each token on the page with the token that the server issued. Times differ from run to run, so
//! the test accepts any value for a field that ends in `-ms`.
//!
//! Dialogues do not use the transcript format, because a reader must see what redis-cli prints,
//! with real tokens.

use crate::support::config::installed;
use crate::support::{Server, cluster};
use crate::{Page, pages};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

const PROMPT: &str = "redis> ";

/// A running redis-cli with one connection.
struct Cli {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Cli {
    fn start(server: &Server) -> Self {
        let mut child = Command::new(installed("cli"))
            .env_remove("REDISCLI_AUTH")
            .args(["-3", "--no-raw", "-p", &server.port().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("redis-cli is installed");
        let input = child.stdin.take().expect("a pipe");
        let output = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Self { child, input, output }
    }

    fn type_in(&mut self, command: &str) -> Vec<String> {
        writeln!(self.input, "{command}\nECHO end-of-reply").expect("redis-cli reads");
        let lines = self.output.by_ref().map(|line| line.expect("text"));
        let reply = lines.take_while(|line| line != "\"end-of-reply\"");
        // After a long wait, redis-cli prints an extra line with the duration.
        reply.filter(|line| !(line.starts_with('(') && line.ends_with("s)"))).collect()
    }
}

impl Drop for Cli {
    fn drop(&mut self) {
        self.child.kill().expect("our own child");
        self.child.wait().expect("our own child");
    }
}

/// Maps the tokens in the examples of a page to the tokens that the test server issued.
#[derive(Default)]
struct Tokens(BTreeMap<u64, u64>);

impl Tokens {
    fn translate(&self, command: &str) -> String {
        let replace = |text: String, (page, server): (&u64, &u64)| {
            text.replace(&page.to_string(), &server.to_string())
        };
        self.0.iter().fold(command.to_owned(), replace)
    }

    /// Returns whether a line of the server's reply matches the line on the page.
    fn is_same(&mut self, page: &str, server: &str) -> bool {
        let is_time = page.contains("-ms\"");
        let mut is_same_word = |(page, server): (&str, &str)| {
            let numbers = page.parse::<u64>().ok().zip(server.parse::<u64>().ok());
            // The ID of a receipt begins with a token.
            if let (Some(page), Some(server)) =
                (page.strip_suffix("-1\""), server.strip_suffix("-1\""))
            {
                return self.translate(page) == server;
            }
            match numbers {
                Some((page, server)) if page.min(server) > 1 << 40 => {
                    *self.0.entry(page).or_insert(server) == server
                }
                Some(_) if is_time => true,
                _ => page == server,
            }
        };
        page.split_whitespace().count() == server.split_whitespace().count()
            && page.split_whitespace().zip(server.split_whitespace()).all(&mut is_same_word)
    }
}

/// Returns the first difference between a dialogue and the replies of the server.
fn difference(dialogue: &str, cli: &mut Cli) -> Option<String> {
    let mut tokens = Tokens::default();
    let exchanges = dialogue.split(PROMPT).skip(1);
    for (command, expected) in exchanges.map(|it| it.split_once('\n').unwrap_or((it, ""))) {
        let reply = cli.type_in(&tokens.translate(command));
        let expected: Vec<&str> = expected.lines().collect();
        let is_same = expected.len() == reply.len()
            && expected.iter().zip(&reply).all(|(page, server)| tokens.is_same(page, server));
        if !is_same {
            return Some(format!("{command}\npage:   {expected:#?}\nserver: {reply:#?}"));
        }
    }
    let rise = tokens.0.values().is_sorted();
    (!rise).then(|| format!("these tokens do not rise: {:?}", tokens.0))
}

/// Returns the dialogues of a page.
fn dialogues(page: &Page) -> impl Iterator<Item = &str> {
    let blocks = page.text.split("```console\n").skip(1);
    blocks.filter_map(|rest| rest.split("```").next())
}

#[test]
fn servers_reply_as_the_pages_say() {
    let mut count = 0;
    let mut differences = Vec::new();
    for page in pages() {
        for dialogue in dialogues(&page) {
            let server = Server::start();
            let difference = difference(dialogue, &mut Cli::start(&server));
            differences.extend(difference.map(|it| format!("{}: {it}", page.path)));
            count += 1;
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(count > 0, "no page has a dialogue");
}

#[test]
fn the_dialogues_of_the_recipes_work_in_a_cluster() {
    let (server, _) = cluster::alone();
    let recipes = pages().into_iter().find(|page| page.path == "docs/RECIPES.md").expect("a page");
    assert!(dialogues(&recipes).count() > 0, "the page has no dialogue");
    for dialogue in dialogues(&recipes) {
        assert_eq!(difference(dialogue, &mut Cli::start(&server)), None);
    }
}

#[test]
fn the_script_of_the_recipes_runs_only_with_a_live_token() {
    let recipes = pages().into_iter().find(|page| page.path == "docs/RECIPES.md").expect("a page");
    let script = recipes.text.split("```lua\n").nth(1).and_then(|rest| rest.split("```").next());
    let script = script.expect("a script");
    let (_server, mut client) = cluster::alone();
    let token = client.acquired("lock", "alice", 600_000).to_string();
    let call = ["EVAL", script, "1", "lock", &token, "news", "sold out"];
    assert_eq!(client.call(&call), redis::Value::Int(0), "nobody has subscribed");
    client.release("lock", "alice");
    assert!(client.error(&call).starts_with("STALE "));
}
