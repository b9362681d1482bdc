//! Reads a server's configuration file as the server will read it at its next start.

mod syntax;

use super::facts::Facts;
use super::finding::{Finding, fail, skip};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use syntax::{Mistake, Quotes, bytes, words};

/// Deeper nesting is taken to mean that files include each other in a cycle.
const MAX_DEPTH: usize = 16;

/// The settings that name the data files in `dir`.
pub const DATA_FILES: [&str; 3] = ["appenddirname", "appendfilename", "dbfilename"];

pub struct Line {
    /// The file and the number of the line.
    pub place: String,
    pub is_included: bool,
    /// In lower case, and with `replica` and `master` in place of their aliases.
    pub name: String,
    pub values: Vec<String>,
}

impl Line {
    /// Also counts misspellings such as `redis-lock.retire`.
    pub fn is_own_setting(&self) -> bool {
        self.name.replace(['-', '_'], "").starts_with("redislock")
    }

    /// Returns those of the module's commands and ACL category that the rules of a user or a role
    /// name. Valkey has roles since 9.2.
    pub fn own_rules(&self) -> Vec<String> {
        let has_rules = self.name == "user" || self.name == "role";
        let rules = if has_rules { &self.values[1..] } else { &[] };
        let name = |rule: &String| {
            let name = rule.trim_matches(['(', ')']).strip_prefix(['+', '-'])?;
            Some(name.split('|').next()?.to_lowercase())
        };
        let is_own = |name: &String| {
            name.replace(['-', '_'], "") == "@redislock" || name.starts_with("lock.")
        };
        rules.iter().filter_map(name).filter(is_own).collect()
    }

    /// A server refuses settings and ACL rules that it does not know.
    pub fn needs_module(&self) -> bool {
        self.is_own_setting() || !self.own_rules().is_empty()
    }
}

pub struct ConfigFile {
    /// Empty if the server has none.
    pub path: String,
    /// With the lines of included files and of the ACL file.
    pub lines: Vec<Line>,
    /// The server's working directory, for relative paths.
    pub folder: PathBuf,
    /// Whether the running server has started with these very lines.
    pub is_unchanged: bool,
}

pub fn elsewhere() -> Finding {
    skip("the server's files are out of reach", "run doctor on its machine, or in its container")
}

pub fn fails(cause: String, cure: impl Into<String>) -> Finding {
    fail(format!("the next start fails: {cause}"), cure)
}

/// Explains why a file that the server needs at its start could not be opened.
pub fn unreadable(file: &Path, error: &io::Error) -> Finding {
    let file = file.display();
    match error.kind() {
        ErrorKind::PermissionDenied => {
            skip(format!("cannot read {file}"), "run doctor as a user who can read it")
        }
        _ => fails(format!("{file}: {error}"), "correct the path, or restore the file"),
    }
}

impl ConfigFile {
    /// Returns `None` if the server does not show where its files are.
    pub fn read(facts: &Facts) -> Option<Result<Self, Finding>> {
        let path = facts.text("config_file")?;
        let folder = facts.text("dir")?.into();
        if facts.process.is_none() {
            return Some(Err(elsewhere()));
        }
        let mut config = Self { path: path.clone(), lines: Vec::new(), folder, is_unchanged: true };
        if path.is_empty() {
            return Some(Ok(config));
        }
        let read = config.add(facts, Path::new(&path), quotes_of(facts), 0);
        Some(read.map(|()| config))
    }

    /// Returns the file that a path of the server leads to.
    pub fn real(&self, path: &str) -> Option<PathBuf> {
        self.folder.join(path).canonicalize().ok()
    }

    /// Returns the value of a setting as CONFIG GET shows it after the next start, or `None` if
    /// the setting gets its default.
    pub fn value(&self, name: &str) -> Option<String> {
        if name == "dir" {
            return Some(self.real(".").unwrap_or(self.folder.clone()).display().to_string());
        }
        let mut lines = self.lines.iter().filter(|line| line.name == name);
        if DATA_FILES.contains(&name) {
            return lines.next_back().map(|line| line.values.join(" "));
        }
        let mut values = lines.map(|line| line.values.join(" ").to_lowercase());
        match name {
            // `save` lines add up, and an empty `save` line cancels the earlier ones.
            "save" => values.reduce(|all, next| match all.is_empty() || next.is_empty() {
                true => next,
                false => format!("{all} {next}"),
            }),
            "maxmemory" => values.next_back().map(|size| bytes(&size).unwrap_or(size)),
            "replicaof" => values.next_back().filter(|master| master != "no one"),
            _ => values.next_back(),
        }
    }

    fn add(
        &mut self,
        facts: &Facts,
        file: &Path,
        quotes: Quotes,
        depth: usize,
    ) -> Result<(), Finding> {
        if depth > MAX_DEPTH {
            let cause = format!("{} includes itself", file.display());
            return Err(fails(cause, "remove that include line"));
        }
        let bytes = std::fs::read(file).map_err(|error| unreadable(file, &error))?;
        self.check_unchanged(facts, file);
        for (number, line) in (1..).zip(bytes.split(|byte| *byte == b'\n')) {
            let place = format!("{}:{number}", file.display());
            let mut values = words(line, quotes).map_err(|mistake| explain(mistake, &place))?;
            if values.is_empty() {
                continue;
            }
            let name = values.remove(0).to_lowercase();
            let name = name.replace("slave", "replica").replace("primary", "master");
            let is_own = name == "loadmodule" || name.starts_with("redislock.");
            if is_own && values.is_empty() {
                return Err(explain(Mistake::Incomplete, &place));
            } else if values.is_empty() {
                continue;
            }
            match name.as_str() {
                "dir" if values[0].starts_with('/') => self.folder = values[0].clone().into(),
                "include" | "aclfile" if !values[0].is_empty() => {
                    if is_pattern(&values[0]) {
                        // Only the change time of the folder shows that a file was removed.
                        let pattern = self.folder.join(&values[0]);
                        self.check_unchanged(facts, pattern.parent().unwrap_or(&pattern));
                    }
                    let quotes = if name == "aclfile" { Quotes::AreText } else { quotes };
                    for file in self.included(&values[0])? {
                        self.add(facts, &file, quotes, depth + 1)?;
                    }
                }
                _ => {}
            }
            self.lines.push(Line { place, is_included: depth > 0, name, values });
        }
        Ok(())
    }

    fn check_unchanged(&mut self, facts: &Facts, path: &Path) {
        self.is_unchanged &= facts.process.as_ref().is_some_and(|it| it.has_seen_at(path));
    }

    fn included(&self, name: &str) -> Result<Vec<PathBuf>, Finding> {
        let path = self.folder.join(name);
        let files = match is_pattern(name) {
            true => {
                let options = glob::MatchOptions {
                    require_literal_leading_dot: true,
                    ..glob::MatchOptions::default()
                };
                let found = glob::glob_with(&path.to_string_lossy(), options).ok();
                found.and_then(|found| found.collect::<Result<_, _>>().ok())
            }
            // Before the line `dir`, a path is relative to the folder in which the server starts.
            false => (name.starts_with('/') || path.exists()).then(|| vec![path]),
        };
        let cure = "include it by an absolute path, and run doctor as a user who can read it";
        files.ok_or_else(|| skip(format!("cannot find the included {name}"), cure))
    }
}

fn quotes_of(facts: &Facts) -> Quotes {
    let version = facts.text("valkey_version").unwrap_or_default();
    match version.split('.').next().map(str::parse::<u32>) {
        Some(Ok(9..)) => Quotes::Anywhere,
        _ => Quotes::EndWords,
    }
}

fn explain(mistake: Mistake, place: &str) -> Finding {
    match mistake {
        Mistake::Incomplete => {
            fails(format!("{place} lacks a value or a closing quote"), "complete that line")
        }
        Mistake::TextBehindQuote => fails(
            format!("{place} has text behind a closing quote"),
            "separate values only with spaces, or move that text inside the quotes",
        ),
    }
}

fn is_pattern(name: &str) -> bool {
    name.contains(['*', '?', '['])
}
