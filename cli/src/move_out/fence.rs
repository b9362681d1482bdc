//! Makes the old servers refuse writes, and gives them their writes back.

use crate::failure::{FAILED, Failure, Result, SYSTEM};
use crate::output::{Output, printable};
use crate::server::Server;
use redis_lock_client::redis::{ConnectionAddr, ConnectionInfo, cmd};
use serde_json::json;
use std::collections::HashMap;
use std::io::{Write, stderr};

/// The values of `min-replicas-to-write` and `min-replicas-max-lag`.
type Settings = [(&'static str, u32); 2];

/// No master has that many replicas. Unlike CLIENT PAUSE, this has no time limit.
const REFUSE_WRITES: Settings = [("min-replicas-to-write", 1_000), ("min-replicas-max-lag", 10)];

pub struct Fence {
    pub out: Output,
    raised: Vec<Before>,
    is_kept: bool,
}

/// An old server as it was before the fence.
pub struct Before {
    host: ConnectionInfo,
    settings: Settings,
    role: &'static str,
    rewrites: Option<String>,
}

impl Fence {
    pub fn new(out: Output) -> Self {
        Self { out, raised: Vec::new(), is_kept: false }
    }

    /// Finds out before the copy whether each server can be reached and configured.
    pub fn rehearse(master: &mut Server) -> Result {
        for before in Self::plan(master)? {
            configure(&mut Server::connect(&before.host)?, before.settings)?;
        }
        Ok(())
    }

    /// Returns the replicas, which could be promoted, and then the master.
    pub fn plan(master: &mut Server) -> Result<Vec<Before>> {
        let replicas = master.replicas()?.into_iter().map(|host| Before::read(host, "slave"));
        replicas.chain([Before::read(master.host.clone(), "master")]).collect()
    }

    /// Prints the way back in advance, because nothing can be printed after SIGKILL.
    pub fn announce(&self, planned: &[Before]) -> Result {
        let commands: Vec<_> = planned.iter().rev().map(Before::command).collect();
        let text = match self.out.is_json {
            true => json!({ "undo": commands }).to_string(),
            false => format!(
                "redis-lock: the old servers will now refuse writes. To undo that, run with your login:\n  {}",
                commands.join("\n  ")
            ),
        };
        writeln!(stderr(), "{text}").map_err(|error| Failure::new(SYSTEM, error))
    }

    pub fn raise(&mut self, before: Before) -> Result {
        let mut server = Server::connect(&before.host)?;
        // The command can take effect although its reply is lost.
        self.raised.push(before);
        configure(&mut server, REFUSE_WRITES)
    }

    pub fn check(&self) -> Result {
        for before in &self.raised {
            let mut server = Server::connect(&before.host)?;
            let problem = if server.info("replication")?.get("role") != Some(before.role.to_owned())
            {
                "has changed its role in a failover"
            } else if settings(&mut server)? != REFUSE_WRITES {
                "accepts writes again"
            } else {
                continue;
            };
            return Err(Failure::new(FAILED, format!("the old server {} {problem}", server.name)));
        }
        Ok(())
    }

    pub fn keep(&mut self) {
        self.raised.clear();
        self.is_kept = true;
    }

    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Begins with the master, because clients wait for it.
    pub fn lift(&mut self) {
        while let Some(before) = self.raised.pop() {
            if let Err(failure) = before.restore() {
                let (cause, command) = (failure.message, before.command());
                self.out.warn(&format!("{cause}; if it still refuses writes, run: {command}"));
            }
        }
    }
}

impl Before {
    fn read(host: ConnectionInfo, role: &'static str) -> Result<Self> {
        let mut server = Server::connect(&host)?;
        let (settings, rewrites) = (settings(&mut server)?, rewrites(&mut server)?);
        if settings == REFUSE_WRITES {
            return Err(Failure::usage(format!(
                "the old server {} refuses writes since an earlier move-out: \
                 first set min-replicas-to-write to its former value (the default is 0)",
                server.name
            )));
        }
        Ok(Self { host, settings, role, rewrites })
    }

    fn restore(&self) -> Result {
        let mut server = Server::connect(&self.host)?;
        configure(&mut server, self.settings)?;
        // In a failover, Sentinel writes the fence into the file, and a restart would bring it back.
        if rewrites(&mut server)? != self.rewrites {
            let text = |it: Failure| format!("{} (CONFIG REWRITE has failed)", it.message);
            let rewritten = server.call::<()>(cmd("CONFIG").arg("REWRITE"));
            rewritten.map_err(|it| Failure::new(FAILED, text(it)))?;
        }
        Ok(())
    }

    fn command(&self) -> String {
        let server = match self.host.addr() {
            ConnectionAddr::Tcp(host, port) => format!("-h {} -p {port}", quoted(host)),
            ConnectionAddr::TcpTls { host, port, .. } => {
                format!("--tls -h {} -p {port}", quoted(host))
            }
            socket => format!("-s {}", quoted(&socket.to_string())),
        };
        let settings = self.settings.map(|(name, value)| format!("{name} {value}"));
        format!("redis-cli {server} CONFIG SET {}", settings.join(" "))
    }
}

fn settings(server: &mut Server) -> Result<Settings> {
    let mut settings = REFUSE_WRITES;
    for (name, value) in &mut settings {
        let found: HashMap<String, u32> = server.call(cmd("CONFIG").arg("GET").arg(*name))?;
        let missing = || Failure::new(FAILED, format!("{}: {name} is unknown", server.name));
        *value = *found.get(*name).ok_or_else(missing)?;
    }
    Ok(settings)
}

fn configure(server: &mut Server, settings: Settings) -> Result {
    server.call(cmd("CONFIG").arg("SET").arg(&settings))
}

fn rewrites(server: &mut Server) -> Result<Option<String>> {
    Ok(server.info("commandstats")?.get("cmdstat_config|rewrite"))
}

/// The operator pastes this word into a shell, and a replica can announce any name.
fn quoted(word: &str) -> String {
    match word.chars().all(|it| it.is_ascii_alphanumeric() || "./:-_".contains(it)) {
        true => word.to_owned(),
        false => format!("'{}'", printable(word.as_bytes()).replace('\'', r"'\''")),
    }
}
