//! Runs a test with an RDB file, and with each kind of AOF file.

use super::aof_file::rewrite;
use crate::support::{Client, Server, eventually};

/// A kind of persistence.
pub struct Persistence {
    pub name: &'static str,
    settings: &'static [&'static str],
    /// Makes sure that the RDB or AOF file contains all changes.
    pub save: fn(&mut Client),
}

static ALL: [Persistence; 5] = [
    Persistence { name: "SAVE", settings: &[], save: |client| drop(client.say("SAVE")) },
    Persistence {
        name: "AOF, appendfsync always",
        settings: &["appendonly yes", "appendfsync always"],
        save: |_| {},
    },
    Persistence {
        name: "AOF, appendfsync everysec",
        settings: &["appendonly yes", "appendfsync everysec"],
        save: wait_for_aof,
    },
    Persistence {
        name: "AOF, rewritten as an RDB file",
        settings: &["appendonly yes", "aof-use-rdb-preamble yes", "hz 100"],
        save: rewrite,
    },
    Persistence {
        name: "AOF, rewritten as commands",
        settings: &["appendonly yes", "aof-use-rdb-preamble no", "hz 100"],
        save: rewrite,
    },
];

impl Persistence {
    pub fn server(&self) -> Server {
        Server::with(self.settings)
    }
}

fn wait_for_aof(client: &mut Client) {
    eventually("the AOF file is written", || {
        (client.info("aof_buffer_length") == "0").then_some(())
    });
}

/// Runs the test with all kinds of persistence in parallel, because each run mostly waits for its
/// server.
pub fn with_each(test: impl Fn(&Persistence) + Sync) {
    std::thread::scope(|threads| {
        for persistence in &ALL {
            let test = &test;
            threads.spawn(move || test(persistence));
        }
    });
}
