//! The servers of a measurement.

use crate::Arguments;
use crate::link::Link;
use redis_lock_bench::{Result, config, wait, with_replicas};
use redis_lock_testkit::{Group, Server};

/// By default, a master waits five seconds for more replicas.
const PROMPT_SYNC: &str = "repl-diskless-sync-delay 0";
const SETTINGS: [&str; 2] = ["redislock.confirm-grants yes", PROMPT_SYNC];

const MASTER: usize = 0;

/// Starts a master without settings of the module, and the replicas of the arguments.
pub fn start_plain(arguments: &Arguments) -> Result<Group> {
    let config = config(&arguments.server, &arguments.module)?.with(&[PROMPT_SYNC]);
    let group = with_replicas(config.start(), &config, arguments.replicas);
    let mut client = group.client(MASTER);
    let all = arguments.replicas.to_string();
    wait("the master counts its replicas", || client.info("redislock_counted_replicas") == all)?;
    Ok(group)
}

/// A master with confirmed grants, and two replicas behind a proxy.
pub struct Site {
    group: Group,
    /// The way between the master and its replicas.
    pub link: Link,
}

impl Site {
    /// Starts the servers, and waits until the master promises one holder for each lock.
    pub fn start(arguments: &Arguments) -> Result<Self> {
        let config = config(&arguments.server, &arguments.module)?.with(&SETTINGS);
        let master = config.start();
        let link = Link::to(master.port())?;
        let config = config.with(&[&format!("replicaof 127.0.0.1 {}", link.port)]);
        let group = Group { servers: vec![master, config.start(), config.start()] };
        group.wait_for_replicas(MASTER, 2);
        let mut client = group.client(MASTER);
        wait("INFO says one_holder:ok", || client.info("redislock_one_holder") == "ok")?;
        Ok(Self { group, link })
    }

    pub fn master(&self) -> &Server {
        &self.group.servers[MASTER]
    }

    /// Kills a replica, and waits until the master has noticed.
    pub fn kill_replica(&mut self) {
        self.group.servers.pop();
        self.group.wait_for_replicas(MASTER, self.group.servers.len() - 1);
    }

    /// Fails if a replica has dropped out, or has not confirmed a reply in time. The packages hide
    /// both, because they try again.
    pub fn check(&self) -> Result<()> {
        let mut client = self.master().client();
        if client.info("connected_slaves").parse::<usize>()? != self.group.servers.len() - 1 {
            return Err("the master has lost a replica".into());
        }
        if client.info("redislock_unconfirmed_replies") != "0" {
            return Err("a reply has got no confirmation in time".into());
        }
        Ok(())
    }
}
