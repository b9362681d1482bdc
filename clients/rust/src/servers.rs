//! Sends a command to the server that stores its key.
//!
//! In a cluster, the client learns the slots from redirections. The cluster client of the crate
//! `redis` needs permission for CLUSTER SLOTS, and has no connection for a single `SESSION`.

use crate::clock::BootTime;
use crate::cluster::{Slot, redirection, slot_of};
use crate::error::{Error, ErrorKind};
use crate::mutex::lock;
use crate::node::{Lane, Line, Node};
use redis::{Cmd, ConnectionInfo, Value};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const MAX_REDIRECTIONS: usize = 5;
/// The shortest pause between two searches for a server.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);

pub(crate) enum Topology {
    Single,
    /// The client of the sentinels, until it is closed.
    #[cfg(feature = "sentinel")]
    Sentinel(Box<tokio::sync::Mutex<Option<redis::sentinel::SentinelClient>>>),
    #[cfg_attr(not(feature = "cluster"), allow(dead_code))]
    Cluster,
    Quorum,
    #[cfg(feature = "connection-manager")]
    Manager(redis::aio::ConnectionManager),
}

type Found = Result<Arc<Node>, Error>;

pub(crate) struct Servers {
    pub topology: Topology,
    /// The servers that the user has named.
    pub seeds: Vec<Arc<Node>>,
    /// These, and the servers that sentinels and redirections have named.
    nodes: Mutex<Vec<Arc<Node>>>,
    /// The master of each slot. `None` stands for all other slots, and all keys outside a cluster.
    masters: Mutex<HashMap<Option<Slot>, Arc<Node>>>,
    /// The result of the latest search, and when it ended.
    search: tokio::sync::Mutex<Option<(BootTime, Found)>>,
}

/// How a command travels.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub key: &'a [u8],
    pub lane: Lane,
    /// The line of a `SESSION`, which replaces the lines of the lane.
    pub session: Option<&'a Arc<Line>>,
    /// The silence after which the connections are replaced. A request then fails. Other commands
    /// wait on, because a late reply is still useful.
    pub patience: Duration,
}

impl Servers {
    pub fn new(topology: Topology, seeds: Vec<ConnectionInfo>) -> Self {
        let seeds: Vec<_> = seeds.into_iter().map(Node::new).collect();
        let (nodes, masters, search) = (seeds.clone().into(), Mutex::default(), None.into());
        Self { topology, seeds, nodes, masters, search }
    }

    pub fn is_quorum(&self) -> bool {
        matches!(self.topology, Topology::Quorum)
    }

    /// Returns whether the client has only the connection of a manager, which passes on no messages.
    pub fn is_managed(&self) -> bool {
        #[cfg(feature = "connection-manager")]
        return matches!(self.topology, Topology::Manager(_));
        #[cfg(not(feature = "connection-manager"))]
        false
    }

    /// Returns whether the address of a server has ever worked.
    pub fn has_connected(&self) -> bool {
        self.is_managed() || lock(&self.nodes).iter().any(|node| node.has_connected())
    }

    pub fn slot(&self, key: &[u8]) -> Option<Slot> {
        matches!(self.topology, Topology::Cluster).then(|| slot_of(key))
    }

    /// Returns the reply, and the server that sent it. Repeats the command only after a redirection.
    pub async fn call(
        &self,
        route: Route<'_>,
        command: &Cmd,
    ) -> Result<(Value, Option<Arc<Node>>), Error> {
        #[cfg(feature = "connection-manager")]
        if let Topology::Manager(manager) = &self.topology {
            let reply = command.query_async(&mut manager.clone()).await;
            return Ok((reply.map_err(|it| Error::from_redis("connection manager", it))?, None));
        }
        let slot = self.slot(route.key);
        let mut node = match self.known(slot) {
            Some(node) => node,
            None => Box::pin(self.search()).await?,
        };
        let (mut redirections, mut is_asking) = (0, false);
        loop {
            if slot.is_some() && !is_asking {
                lock(&self.masters).insert(slot, Arc::clone(&node));
            }
            let error = match self.send(&node, route, command, is_asking).await {
                Ok(reply) => return Ok((reply, Some(node))),
                Err(error) => error,
            };
            let next = redirection(&error, &node.server);
            let Some((server, is_ask)) = next.filter(|_| redirections < MAX_REDIRECTIONS) else {
                // An old master can give most temporary errors, such as NOREPLICAS.
                if error.kind() == ErrorKind::Unavailable {
                    self.forget(slot);
                }
                return Err(error);
            };
            (node, is_asking, redirections) = (self.node(server), is_ask, redirections + 1);
        }
    }

    async fn send(
        &self,
        node: &Node,
        route: Route<'_>,
        command: &Cmd,
        is_asking: bool,
    ) -> Result<Value, Error> {
        let line = route.session.map_or_else(|| node.line(route.lane), Arc::clone);
        let connection = node.connect(&line).await?;
        let mut reply = std::pin::pin!(connection.send(command, is_asking));
        let silence = tokio::select! {
            biased;
            reply = &mut reply => return reply,
            silence = connection.silent(route.patience) => silence,
        };
        // A firewall that has dropped this connection has probably dropped the others too.
        if connection.retire() {
            node.disconnect();
        }
        self.forget(self.slot(route.key));
        if route.lane == Lane::Requests { Err(silence) } else { reply.await }
    }

    fn known(&self, slot: Option<Slot>) -> Option<Arc<Node>> {
        if let Topology::Single = self.topology {
            return self.seeds.first().cloned();
        }
        let masters = lock(&self.masters);
        masters.get(&slot).or_else(|| masters.get(&None)).cloned()
    }

    fn forget(&self, slot: Option<Slot>) {
        let mut masters = lock(&self.masters);
        masters.remove(&slot);
        masters.remove(&None);
    }

    fn node(&self, server: ConnectionInfo) -> Arc<Node> {
        let mut nodes = lock(&self.nodes);
        let known = nodes.iter().find(|node| node.server.addr() == server.addr()).cloned();
        known.unwrap_or_else(|| {
            let node = Node::new(server);
            nodes.push(Arc::clone(&node));
            node
        })
    }

    /// Finds the master that the sentinels name, or any node of a cluster. Callers share one search.
    async fn search(&self) -> Found {
        let mut latest = self.search.lock().await;
        let node = match latest.as_ref().filter(|(ended, _)| !(*ended + SEARCH_PAUSE).is_over()) {
            Some((_, found)) => found.clone()?,
            None => {
                let found = self.find().await;
                latest.insert((BootTime::now(), found)).1.clone()?
            }
        };
        lock(&self.masters).insert(None, Arc::clone(&node));
        Ok(node)
    }

    async fn find(&self) -> Found {
        #[cfg(feature = "sentinel")]
        if let Topology::Sentinel(sentinels) = &self.topology {
            /// The time limit is long enough to ask a second sentinel if the first one is down.
            const TIMEOUT: Duration = Duration::from_secs(3);
            let mut sentinels = sentinels.lock().await;
            let answer = sentinels.as_mut().ok_or_else(Error::closed)?.async_get_client();
            let answer = tokio::time::timeout(TIMEOUT, answer).await;
            let answer = answer.map_err(|_| Error::no_reply("sentinels", TIMEOUT))?;
            let master = answer.map_err(|error| Error::from_redis("sentinels", error))?;
            return Ok(self.node(crate::connection::server(master.get_connection_info().clone())?));
        }
        let (mut seeds, mut error) = (self.seeds.clone(), Error::no_server());
        fastrand::shuffle(&mut seeds);
        for node in seeds {
            match node.connect(&node.line(Lane::Requests)).await {
                Ok(_) => return Ok(node),
                Err(failure) => error = failure,
            }
        }
        Err(error)
    }

    /// Sends a command to the known servers of a key, and blocks the thread until they reply.
    pub fn send_without_runtime(&self, key: &[u8], command: &Cmd) {
        let master = self.known(self.slot(key));
        let nodes = if self.is_quorum() { &self.seeds } else { master.as_slice() };
        nodes.iter().for_each(|node| node.send_without_runtime(command));
    }

    pub async fn disconnect(&self) {
        #[cfg(feature = "sentinel")]
        if let Topology::Sentinel(sentinels) = &self.topology {
            sentinels.lock().await.take();
        }
        lock(&self.nodes).iter().for_each(|node| node.disconnect());
    }
}
