//! One server of the group, and what it says about itself.

use super::Place;
use super::link::Link;
use crate::failure::{FAILED, Failure, Result};
use crate::output::time;
use crate::server::{Server, explain, listed_replicas};
use crate::show::standstill::Standstill;
use redis_lock_client::redis::{Cmd, ConnectionInfo, FromRedisValue, InfoDict, cmd, pipe};
use std::collections::HashMap;

/// The key of a write that the server refuses in any case.
const PROBE_KEY: &str = "redis-lock:failover";

pub struct Member {
    pub link: Link,
    /// The state during the checks.
    pub at_start: State,
}

/// A reply of INFO. A server without the module lacks some fields, which then count as empty or 0.
pub struct State(InfoDict);

/// A connection to a server, as one line of CLIENT LIST.
pub struct Client(String);

impl Member {
    pub fn visit(host: ConnectionInfo) -> Result<Self> {
        let mut link = Link::new(host, Server::connect);
        Ok(Self { at_start: State::read(&mut link)?, link })
    }

    pub fn name(&self) -> &str {
        &self.link.name
    }

    /// Returns a text that is the same under each address of the server.
    pub fn id(&self) -> String {
        self.at_start.id()
    }

    pub fn failure(&self, problem: &str) -> Failure {
        Failure::new(FAILED, format!("{} {problem}", self.name()))
    }

    pub fn state(&mut self) -> Result<State> {
        State::read(&mut self.link)
    }

    pub fn setting<T: FromRedisValue + Default>(&mut self, name: &str) -> Result<T> {
        let mut values: HashMap<String, T> = self.link.call(cmd("CONFIG").arg("GET").arg(name))?;
        Ok(values.remove(name).unwrap_or_default())
    }

    /// Returns the ordinary clients, without subscribers, replicas and the server's master.
    pub fn clients(&mut self) -> Result<Vec<Client>> {
        let list: Vec<u8> = self.link.call(cmd("CLIENT").arg(&["LIST", "TYPE", "normal"]))?;
        Ok(String::from_utf8_lossy(&list).lines().map(|line| Client(line.to_owned())).collect())
    }

    /// Closes the connections that a pause or a wait holds back, if they match.
    pub fn disconnect_waiting(&mut self, matches: impl Fn(&Client) -> bool) -> Result {
        let mut kills = pipe();
        for client in self.clients()? {
            if client.field("flags").contains('b') && matches(&client) {
                kills.cmd("CLIENT").arg(&["KILL", "ID", client.field("id")]);
            }
        }
        match kills.is_empty() {
            true => Ok(()),
            false => self.link.call_all(&kills),
        }
    }

    pub fn follow(&mut self, master: &Place) -> Result {
        self.link.call(&replicaof(master))
    }

    /// Writes the server's role into its file, as Sentinel does.
    pub fn save(&mut self) -> Result {
        if self.at_start.text("config_file").is_empty() {
            return Ok(());
        }
        self.link.call(cmd("CONFIG").arg("REWRITE")).map_err(|it| {
            let text = "CONFIG REWRITE has failed, so correct its role before its next start";
            Failure::new(FAILED, format!("{}; {text}", it.message))
        })
    }

    /// Fails with the error that a client's write would get. Changes nothing, because the options
    /// contradict each other. The server finds that out only after all its other checks.
    pub fn try_write(&mut self) -> Result {
        match self.link.refusal(&write_probe())? {
            Some(error) if error.detail() != Some("syntax error") => {
                Err(explain(self.name(), &error))
            }
            _ => Ok(()),
        }
    }
}

pub fn replicaof((host, port): &Place) -> Cmd {
    cmd("REPLICAOF").arg(host).arg(port).clone()
}

pub fn write_probe() -> Cmd {
    cmd("SET").arg(&[PROBE_KEY, "", "NX", "XX"]).clone()
}

impl State {
    fn read(link: &mut Link) -> Result<Self> {
        let info: Vec<u8> =
            link.call(cmd("INFO").arg(&["server", "memory", "replication", "redislock"]))?;
        Ok(Self(InfoDict::new(&String::from_utf8_lossy(&info))))
    }

    pub fn text(&self, name: &str) -> String {
        self.0.get(name).unwrap_or_default()
    }

    fn number(&self, name: &str) -> i64 {
        self.0.get(name).unwrap_or_default()
    }

    pub fn id(&self) -> String {
        self.text("run_id")
    }

    pub fn is_master(&self) -> bool {
        self.text("role") == "master"
    }

    /// Returns the master of a replica.
    pub fn master(&self) -> Option<Place> {
        Some((self.0.get("master_host")?, self.0.get("master_port")?))
    }

    /// Returns the connected replicas. A backup tool has the port 0, and is left out.
    pub fn replicas(&self) -> Vec<Place> {
        listed_replicas(&self.0).collect()
    }

    /// Returns whether this replica is connected to `master`, and has loaded its data.
    pub fn follows(&self, master: &Self) -> bool {
        self.text("master_link_status") == "up"
            && self.text("master_replid") == master.text("master_replid")
    }

    /// Returns whether this server has all that `master` has written.
    pub fn has_all_of(&self, master: &Self) -> bool {
        if self.text("master_replid2") == master.text("master_replid") {
            return self.continues_after(master);
        }
        self.follows(master)
            && self.number("slave_repl_offset") >= master.number("master_repl_offset")
    }

    /// Returns whether the latest promotion came after the last write of `master`. A promoted server
    /// and its replicas remember the first offset that their former master has not sent.
    pub fn continues_after(&self, master: &Self) -> bool {
        self.number("second_repl_offset") > master.number("master_repl_offset")
    }

    /// Returns whether the server would refuse writes as a master. A replica ignores its limit.
    pub fn is_full(&self) -> bool {
        let used = self.number("used_memory") - self.number("mem_not_counted_for_evict");
        let limit = self.number("maxmemory");
        limit > 0 && used > limit && self.text("maxmemory_policy") == "noeviction"
    }

    /// Returns why this master grants no locks, or `None` if it does.
    pub fn standstill(&self) -> Option<String> {
        Standstill::read(&self.0).text()
    }

    /// Returns the reason for which another server must not stop yet. A failover now could cost
    /// holders their locks, as "When the next server may stop" in docs/FAILOVER.md explains.
    pub fn unrecovered(&self) -> Option<String> {
        let gap_ms = self.number("redislock_gap_left_ms");
        if gap_ms > 0 {
            Some(format!("has a gap for up to {}, so it may lack locks", time(gap_ms)))
        } else if self.number("redislock_note_pages") > 0 {
            Some("still has notes of locks that it has dropped".to_owned())
        } else {
            None
        }
    }
}

impl Client {
    pub fn is_sentinel(&self) -> bool {
        self.field("name").starts_with("sentinel-")
    }

    pub fn field(&self, name: &str) -> &str {
        let value = |pair| str::strip_prefix(pair, name)?.strip_prefix('=');
        self.0.split(' ').find_map(value).unwrap_or_default()
    }
}
