//! Helpers that read and change the AOF files of a server.

use crate::support::resp::command;
use crate::support::{Client, Server, eventually};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

/// Returns the path of the AOF file to which the server currently appends.
pub fn path(server: &Server) -> PathBuf {
    let directory = server.directory().join("appendonlydir");
    let manifest = fs::read_to_string(directory.join("appendonly.aof.manifest"));
    let manifest = manifest.expect("the server has AOF files");
    // Each line of the AOF manifest has the format `file NAME seq NUMBER type KIND`. Some servers
    // add fields.
    let appended = manifest.lines().rfind(|line| line.contains(" type i"));
    let name = appended.and_then(|line| line.split(' ').nth(1)).expect("a name");
    directory.join(name)
}

/// Appends commands to the AOF file of a stopped server.
pub fn append(server: &Server, commands: &[&[&[u8]]]) {
    let mut file = File::options().append(true).open(path(server)).expect("an AOF file");
    for words in commands {
        file.write_all(&command(words)).expect("an AOF file");
    }
}

/// Starts an AOF rewrite, and waits until it has finished.
pub fn rewrite(client: &mut Client) {
    client.say("BGREWRITEAOF");
    eventually("the AOF files are rewritten", || {
        let is_done = client.info("aof_rewrite_in_progress") == "0"
            && client.info("aof_rewrite_scheduled") == "0";
        is_done.then_some(())
    });
    assert_eq!(client.info("aof_last_bgrewrite_status"), "ok");
}
