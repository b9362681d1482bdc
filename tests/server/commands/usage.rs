//! Asks the server for its commands, and makes calls from their usage. Tests that use these calls
//! cover each command without naming it.

use crate::support::Client;
use std::collections::BTreeSet;

/// Returns the names of the commands for users, in upper case.
pub fn names(client: &mut Client) -> BTreeSet<String> {
    let names = client.texts("COMMAND LIST FILTERBY MODULE redislock");
    let names = names.iter().map(|name| name.to_uppercase());
    let names: BTreeSet<String> = names.filter(|name| !name.starts_with("LOCK._")).collect();
    assert!(names.contains("LOCK.ACQUIRE"), "{names:?}");
    names
}

/// Returns the names of the internal commands, but not the fail point of a debug build.
pub fn internal_names(mut client: Client) -> BTreeSet<String> {
    // Redis 8 lists internal commands only for an internal connection. Other servers refuse this
    // DEBUG command.
    let _ = client.try_call(&["DEBUG", "MARK-INTERNAL-CLIENT"]);
    let names = client.texts("COMMAND LIST FILTERBY PATTERN lock._*");
    let mut names: BTreeSet<String> = names.iter().map(|name| name.to_uppercase()).collect();
    names.remove("LOCK._PANIC");
    assert!(names.contains("LOCK._GRANT"), "{names:?}");
    names
}

/// The syntax of a command, such as `LOCK.FENCE key [token]`.
pub struct Usage(pub String);

impl Usage {
    /// Returns the usage of each command, as shown by LOCK.HELP.
    pub fn all(client: &mut Client) -> Vec<Self> {
        let all = Self::in_lines(client.texts("LOCK.HELP").iter().map(String::as_str));
        let mut shown: Vec<&str> = all.iter().map(Self::name).collect();
        shown.sort_unstable();
        assert_eq!(shown, Vec::from_iter(names(client)), "LOCK.HELP and COMMAND LIST");
        all
    }

    /// Returns the usage of each command in a text. A usage can continue on lines that begin with
    /// an option.
    pub fn in_lines<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for line in lines {
            if line.starts_with("LOCK.") {
                all.push(Self(line.to_owned()));
            } else if line.starts_with("    [")
                && let Some(before) = all.last_mut()
            {
                before.0.push_str(&line[3..]);
            }
        }
        all
    }

    pub fn name(&self) -> &str {
        self.0.split(' ').next().expect("a name")
    }

    /// Returns whether the command has an argument or an option with this name.
    pub fn takes(&self, word: &str) -> bool {
        self.0.split(['[', ']', '<', '>', ' ']).any(|it| it == word)
    }

    /// Returns all combinations of arguments that the usage allows.
    pub fn forms(&self) -> BTreeSet<String> {
        let words = self.0.replace('[', " [ ").replace('<', " < ").replace([']', '>'], " ] ");
        choices(&mut words.split_whitespace())
    }

    /// Returns the form without options.
    pub fn shortest(&self) -> String {
        self.forms().into_iter().min_by_key(String::len).expect("a form")
    }

    /// Returns a call for each form that has at most three optional words, and no more keys than
    /// `keys`.
    pub fn examples(&self, keys: &[&str]) -> Vec<String> {
        let length = |form: &str| form.split_whitespace().count();
        let max_length = length(&self.shortest()) + 3;
        let mut forms = self.forms();
        forms.retain(|form| length(form) <= max_length && key_count(form) <= keys.len());
        // The usage does not show that RAISE needs an exclusive hold.
        forms.retain(|form| !form.contains("SHARED RAISE"));
        forms.iter().map(|form| example(form, keys)).collect()
    }
}

/// Returns every argument list that matches the words before the closing bracket.
fn choices<'a, Words: Iterator<Item = &'a str>>(words: &mut Words) -> BTreeSet<String> {
    let nothing = || BTreeSet::from([String::new()]);
    let mut all = BTreeSet::new();
    let mut choice = nothing();
    while let Some(word) = words.next() {
        let next = match word {
            "]" => break,
            "|" => {
                all.append(&mut std::mem::replace(&mut choice, nothing()));
                continue;
            }
            "[" => &choices(words) | &nothing(),
            "<" => choices(words),
            "..." => nothing(),
            word => BTreeSet::from([format!("{word} ")]),
        };
        let longer = |start: &String| -> Vec<String> {
            next.iter().map(|end| format!("{start}{end}")).collect()
        };
        choice = choice.iter().flat_map(longer).collect();
    }
    &all | &choice
}

fn key_count(form: &str) -> usize {
    form.split_whitespace().filter(|word| *word == "key").count()
}

/// Replaces each lower-case argument of a form, such as `owner`, with an example value. A form that
/// needs fewer keys gets the last ones of `keys`.
pub fn example(form: &str, keys: &[&str]) -> String {
    let count = key_count(form);
    let mut keys = keys[keys.len() - count..].iter();
    let form = form
        .replace("argc command arg ", "4 command arg ")
        .replace("argc command", "3 command")
        .replace("OWNER owner command", "OWNER owner read")
        .replace("REPLICAS n", "REPLICAS 0");
    let value = |word: &str| match word {
        "numkeys" => count.to_string(),
        "key" => keys.next().expect("they are counted").to_string(),
        "owner" => "alice".into(),
        "ttl-ms" => "60000".into(),
        "command" => "SET free x".into(),
        "read" => "EXISTS free".into(),
        "arg" => "NX".into(),
        word if word == word.to_uppercase() => word.into(),
        _ => "7".into(),
    };
    form.split_whitespace().map(value).collect::<Vec<_>>().join(" ")
}

#[test]
fn options_can_be_nested() {
    let expected =
        ["A k ", "A k X ", "A k X Y ", "A k Z ", "A k k ", "A k k X ", "A k k X Y ", "A k k Z "];
    let usage = Usage("A k [k ...] [X [Y] | Z]".into());
    assert_eq!(usage.forms(), expected.map(String::from).into());
}
