//! Counts the CPU instructions of a server.

use crate::Result;
use redis_lock_testkit::{Config, Server};
use std::path::{Path, PathBuf};
use std::process::Command as Program;

/// Tells callgrind to leave out the server's cron. The cron runs at fixed intervals, so it would
/// add more instructions on a busy machine.
const WITHOUT_CRON: [&str; 2] = ["--toggle-collect=serverCron", "--collect-atstart=yes"];

/// Counts the instructions of a server that runs under callgrind.
pub struct Counter {
    pid: u32,
    /// The beginning of the paths of callgrind's output.
    counts: PathBuf,
    dumps: usize,
}

impl Counter {
    /// Starts a server under callgrind. `folder` gets its output.
    pub fn start(config: Config, folder: &Path) -> Result<(Self, Server)> {
        std::fs::create_dir_all(folder)?;
        let counts = folder.canonicalize()?.join("counts");
        let output = format!("--callgrind-out-file={}", counts.display());
        let valgrind = ["valgrind", "-q", "--tool=callgrind", "--trace-children=yes", &output];
        // The cron is not counted, so it must not take over the rehashing from the commands.
        let config = config.with(&["hz 1", "activerehashing no"]);
        let server = config.under(&[&valgrind[..], &WITHOUT_CRON].concat()).start();
        Ok((Self { pid: server.pid(), counts, dumps: 0 }, server))
    }

    /// Returns the server's average instructions for each of the `size` operations of `work`.
    /// Prints them with `name`, and the file that `callgrind_annotate` reads.
    pub fn count(
        &mut self,
        name: &str,
        size: u64,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<u64> {
        let pid = format!("--pid={}", self.pid);
        let control = |word: &str| Program::new("vgdb").args([&pid, word]).output();
        control("zero")?;
        work()?;
        control("dump")?;
        self.dumps += 1;
        let file = format!("{}.{}", self.counts.display(), self.dumps);
        let dump = std::fs::read_to_string(&file)?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        let total: u64 = total.ok_or("callgrind wrote no total")?.trim().parse()?;
        if total == 0 {
            return Err("callgrind has counted nothing: does the server have symbols?".into());
        }
        eprintln!("  {name}: {} instructions, {size} times in {file}", total / size);
        Ok(total / size)
    }
}
