//! One sentinel, and what it says about the group.

use super::link::Link;
use super::{Place, name_of};
use crate::failure::{FAILED, Failure, Result};
use crate::server::{Server, explain};
use redis_lock_client::redis::{ConnectionInfo, InfoDict, cmd, pipe};
use std::collections::HashMap;
use std::time::Duration;

/// No master has this name, so a command with it shows only whether it is permitted.
const NO_MASTER: &str = "redis-lock: no master";

pub struct Sentinel {
    link: Link,
    master_name: String,
    has_permissions: Option<Result>,
}

#[derive(Clone, Copy)]
pub enum Order {
    Promote,
    /// Ends a failover that has not named a new master yet. The sentinel also forgets the replicas
    /// and the other sentinels, and finds them again within seconds.
    Abort,
}

pub struct Report {
    pub name: String,
    pub id: String,
    /// The master that the sentinel names to clients.
    pub named: Place,
    /// The master and the replicas keep their entries until the sentinel has ended its failover.
    pub master: Entry,
    pub replicas: Vec<Entry>,
    pub others: Vec<Entry>,
    is_tilted: bool,
    has_permissions: Result,
}

/// The fields that a sentinel lists for a server or for another sentinel.
pub struct Entry(HashMap<String, String>);

impl Sentinel {
    /// `host` has the login of the sentinels.
    pub fn new(host: ConnectionInfo, master_name: &str) -> Self {
        let link = Link::new(host, Server::connect_to_sentinel);
        Self { link, master_name: master_name.to_owned(), has_permissions: None }
    }

    pub fn obey(&mut self, order: Order) -> Result {
        let (word, argument) = match order {
            Order::Promote => ("FAILOVER", self.master_name.clone()),
            Order::Abort => ("RESET", pattern_of(&self.master_name)),
        };
        // Behind one address, a second connection can lead to another sentinel.
        self.link.call_once(cmd("SENTINEL").arg(word).arg(argument))
    }

    pub fn has_replied(&self) -> bool {
        self.link.is_open()
    }

    pub fn report(&mut self) -> Result<Report> {
        type Fields = HashMap<String, String>;
        // The sentinel answers these in one go, so the address fits the epoch.
        let mut questions = pipe();
        for word in ["GET-MASTER-ADDR-BY-NAME", "MASTER", "REPLICAS", "SENTINELS"] {
            questions.cmd("SENTINEL").arg(word).arg(&self.master_name);
        }
        questions.cmd("SENTINEL").arg("MYID").cmd("INFO").arg("sentinel");
        let (named, master, replicas, others, id, info): (
            Place,
            Fields,
            Vec<Fields>,
            Vec<Fields>,
            String,
            InfoDict,
        ) = self.link.call_all(&questions)?;
        Ok(Report {
            name: self.link.name.clone(),
            id,
            named,
            master: Entry(master),
            replicas: replicas.into_iter().map(Entry).collect(),
            others: others.into_iter().map(Entry).collect(),
            is_tilted: info.get("sentinel_tilt") == Some(1),
            has_permissions: self.permissions()?,
        })
    }

    /// Asks only once, because each refusal appears in ACL LOG.
    fn permissions(&mut self) -> Result<Result> {
        if let Some(known) = &self.has_permissions {
            return Ok(known.clone());
        }
        let mut outcome = Ok(());
        for word in ["RESET", "FAILOVER"] {
            let error = self.link.refusal(cmd("SENTINEL").arg(word).arg(NO_MASTER))?;
            if let Some(error) = error.filter(|it| it.code() == Some("NOPERM")) {
                outcome = Err(explain(&self.link.name, &error));
            }
        }
        Ok(self.has_permissions.insert(outcome).clone())
    }
}

/// Returns the pattern that matches only this name.
fn pattern_of(name: &str) -> String {
    name.chars().flat_map(|character| ['\\', character]).collect()
}

impl Report {
    /// Returns the number that rises with each new master.
    pub fn epoch(&self) -> u64 {
        self.master.text("config-epoch").parse().unwrap_or_default()
    }

    /// Returns for how long a server may be silent before the sentinel suspects it.
    pub fn down_after(&self) -> Duration {
        let ms = self.master.text("down-after-milliseconds").parse().unwrap_or_default();
        Duration::from_millis(ms)
    }

    pub fn is_failing_over(&self) -> bool {
        self.master.has_flag("failover_in_progress")
    }

    /// Returns whether the sentinel names the server with this address or this ID. Sentinels can
    /// spell one address in several ways, and lack the ID of a server that they have not asked yet.
    pub fn names(&self, place: &Place, id: &str) -> bool {
        let is_named = |entry: &Entry| entry.place() == self.named && entry.id() == id;
        self.named == *place || is_named(&self.master) || self.replicas.iter().any(is_named)
    }

    /// Returns the number of replicas with `replica-announced no`. It can promote them too.
    pub fn hidden_replicas(&self) -> usize {
        let known: usize = self.master.text("num-slaves").parse().unwrap_or_default();
        known.saturating_sub(self.replicas.len())
    }

    /// Fails with the reason for which this sentinel would promote no replica.
    pub fn can_promote(&self) -> Result {
        self.has_permissions.clone()?;
        let is_fit = |it: &Entry| it.is_up() && it.has_priority();
        let problem = if self.is_tilted {
            "is in TILT mode, which lasts for 30 s after a stall".to_owned()
        } else if !self.replicas.iter().any(is_fit) && self.hidden_replicas() == 0 {
            let master = name_of(&self.named);
            format!("reaches no replica of {master} with a replica-priority above 0")
        } else {
            return Ok(());
        };
        Err(self.failure(&problem))
    }

    pub fn failure(&self, problem: &str) -> Failure {
        Failure::new(FAILED, format!("the sentinel {} {problem}", self.name))
    }
}

impl Entry {
    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.text("flags").split(',').any(|it| it == flag)
    }

    pub fn name(&self) -> &str {
        self.text("name")
    }

    pub fn id(&self) -> &str {
        self.text("runid")
    }

    pub fn place(&self) -> Place {
        (self.text("ip").to_owned(), self.text("port").parse().unwrap_or_default())
    }

    pub fn is_up(&self) -> bool {
        !self.has_flag("s_down") && !self.has_flag("disconnected")
    }

    /// Returns whether the replica's priority was above 0 when the sentinel last asked it.
    pub fn has_priority(&self) -> bool {
        self.text("slave-priority") != "0"
    }

    /// Returns whether the server was a master when the sentinel last asked it.
    pub fn was_master(&self) -> bool {
        self.text("role-reported") == "master"
    }
}
