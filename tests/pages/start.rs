//! Checks that the servers log the messages in the section "The server does not start" of
//! docs/INSTALL.md.

use crate::read;
use crate::support::Server;
use crate::support::config::module;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

/// The messages that appear only on another system, or only if the server does not run as root.
const ELSEWHERE: [&str; 5] = [
    "redislock needs Redis 7.0.12, Valkey 8.0 or newer",
    "cannot open shared object file: Permission denied",
    "failed to map segment from shared object",
    "GLIBC_2.34' not found",
    "Error loading shared library",
];

/// Returns the messages in the first column of the table.
fn messages() -> Vec<String> {
    let page = read("docs/INSTALL.md");
    let section = page.split("\n## The server does not start\n").nth(1).expect("a section");
    let section = section.split("\n## ").next().expect("text");
    let cells = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// Returns the log of a server that does not start with these lines in redis.conf.
fn log_with(lines: &[&str]) -> String {
    let mut server = Server::start();
    server.kill();
    server.configure(lines);
    assert!(server.start_without_module_or_end().is_some(), "the server runs");
    server.log()
}

/// Returns the log of a server that has not loaded the module, but needs it to read its files.
fn log_without_module(persistence: &str, save: &str) -> String {
    let mut server = Server::with(&[persistence, "aof-use-rdb-preamble no"]);
    let mut client = server.client();
    client.acquired("k", "alice", 600_000);
    client.say(save);
    server.kill();
    assert!(server.start_without_module_or_end().is_some(), "the server runs");
    server.log()
}

#[test]
fn the_server_logs_the_messages_that_install_explains() {
    let folder = tempfile::tempdir().expect("a folder");
    let not_executable = folder.path().join("module.so");
    fs::write(&not_executable, "").expect("our own file");
    fs::set_permissions(&not_executable, Permissions::from_mode(0o644)).expect("our own file");
    let load = format!("loadmodule {}", module().display());
    let logs = [
        log_with(&[&load, &load]),
        log_with(&["user app on", "user app on"]),
        log_with(&[&load, "redislock.max-ttl 1000"]),
        log_with(&[&load, "redislock.max-ttl-ms 0"]),
        log_with(&[&format!("{load} quarantine yes")]),
        log_with(&[&format!("loadmodule {}", not_executable.display())]),
        log_with(&["loadmodule /nowhere/module.so"]),
        log_without_module("appendonly no", "SAVE"),
        log_without_module("appendonly yes", "PING"),
    ];
    let is_logged = |message: &String| logs.iter().any(|log| log.contains(message.as_str()));
    let mut missing = messages();
    assert!(missing.len() > 10, "{missing:?}");
    missing.retain(|message| !is_logged(message));
    assert_eq!(missing, ELSEWHERE);
}
