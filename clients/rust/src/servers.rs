//! Finds the server that stores a key.

use crate::clock::BootTime;
use crate::cluster::redirection;
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::mutex::lock;
use crate::node::Node;
use crate::pool::Pool;
use redis::{Cmd, ConnectionInfo, FromRedisValue, RedisResult};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const MAX_REDIRECTIONS: usize = 5;
/// The interval at which a waiting client checks whether the lock has moved to another server.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The servers of a client, and the connections to them.
pub(crate) struct Servers {
    pub topology: Topology,
    pub pool: Pool,
    /// A cache that maps each cluster slot to its server. With Sentinel, the cache contains only
    /// the current master, under the key `None`.
    known: Mutex<HashMap<Option<Slot>, ConnectionInfo>>,
    /// The servers that `send_without_runtime` skips, and until when.
    silent: Mutex<HashMap<String, BootTime>>,
}

#[cfg(feature = "cluster")]
type Slot = redis::cluster_routing::Slot;
#[cfg(not(feature = "cluster"))]
type Slot = ();

pub(crate) enum Topology {
    Single(ConnectionInfo),
    #[cfg(feature = "sentinel")]
    Sentinel(tokio::sync::Mutex<(redis::sentinel::SentinelClient, Option<Answer>)>),
    #[cfg(feature = "cluster")]
    Cluster(Vec<ConnectionInfo>),
    Quorum(Arc<[Node]>),
    #[cfg(feature = "connection-manager")]
    Manager(redis::aio::ConnectionManager),
}

/// The latest answer of the sentinels, and when it arrived.
#[cfg(feature = "sentinel")]
type Answer = Box<(BootTime, Result<ConnectionInfo, Error>)>;

impl Servers {
    pub fn new(topology: Topology) -> Self {
        Self { topology, pool: Pool::default(), known: Mutex::default(), silent: Mutex::default() }
    }

    /// Returns whether every key is on the same server, even after a failover.
    pub fn is_single(&self) -> bool {
        matches!(self.topology, Topology::Single(_))
    }

    /// Returns whether the client has only the connection of a manager. That connection must not
    /// block, and its notifications do not reach this crate.
    pub fn is_managed(&self) -> bool {
        match self.topology {
            #[cfg(feature = "connection-manager")]
            Topology::Manager(_) => true,
            _ => false,
        }
    }

    /// Returns whether the address of a server has ever worked.
    pub fn has_connected(&self) -> bool {
        self.is_managed() || self.pool.has_connected()
    }

    /// Sends a command to the known servers of a key, and blocks the thread until they reply. A
    /// silent server delays the end of the program only once, however many locks it has.
    pub fn send_without_runtime(&self, key: &[u8], command: &Cmd) {
        const TIMEOUT: Duration = Duration::from_millis(250);
        let send = |server: &ConnectionInfo| -> RedisResult<redis::Value> {
            let client = redis::Client::open(server.clone())?;
            let mut connection = client.get_connection_with_timeout(TIMEOUT)?;
            connection.set_read_timeout(Some(TIMEOUT))?;
            command.query(&mut connection)
        };
        let servers = match &self.topology {
            Topology::Single(server) => vec![server.clone()],
            Topology::Quorum(nodes) => nodes.iter().map(|node| node.server.clone()).collect(),
            #[allow(unreachable_patterns, reason = "the other topologies are optional")]
            _ => Vec::from_iter(lock(&self.known).get(&self.slot(key)).cloned()),
        };
        for server in servers {
            let name = server.addr().to_string();
            let is_silent = lock(&self.silent).get(&name).is_some_and(|end| !end.is_over());
            if !is_silent && send(&server).is_err_and(|error| error.code().is_none()) {
                lock(&self.silent).insert(name, BootTime::now() + CHECK_INTERVAL);
            }
        }
    }

    #[cfg_attr(not(feature = "cluster"), allow(unused_variables))]
    fn slot(&self, key: &[u8]) -> Option<Slot> {
        match &self.topology {
            #[cfg(feature = "cluster")]
            Topology::Cluster(_) => Some(Slot::for_key(key)),
            _ => None,
        }
    }

    /// Returns a connection to the server that stores a key.
    pub async fn connect(&self, key: &[u8], is_shared: bool) -> Result<Connection, Error> {
        let connected = match self.server_of(key).await {
            Ok(server) => self.pool.get(&server, is_shared).await,
            Err(error) => Err(error),
        };
        connected.inspect_err(|_| self.forget(key))
    }

    /// Returns the server that stores a key, from the cache if possible.
    async fn server_of(&self, key: &[u8]) -> Result<ConnectionInfo, Error> {
        if let Topology::Single(server) = &self.topology {
            return Ok(server.clone());
        }
        let known = lock(&self.known).get(&self.slot(key)).cloned();
        if let Some(server) = known {
            return Ok(server);
        }
        let server = Box::pin(self.find(key, None)).await?;
        lock(&self.known).insert(self.slot(key), server.clone());
        Ok(server)
    }

    /// Removes the server of a key from the cache.
    pub fn forget(&self, key: &[u8]) {
        lock(&self.known).remove(&self.slot(key));
    }

    /// Waits until the key is on a server other than `from`. A master that hangs keeps its
    /// connections open, so a waiting client must check regularly whether a failover has happened.
    pub async fn moved(&self, key: &[u8], from: &ConnectionInfo) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.find(key, Some(from)).await.is_ok_and(|server| server.addr() != from.addr()) {
                self.forget(key);
                return;
            }
        }
    }

    /// Asks the sentinels or the cluster which server stores a key. Asks the node `known` first,
    /// because another node may return a different host name for the same server.
    #[cfg_attr(not(feature = "cluster"), allow(unused_variables))]
    async fn find(
        &self,
        key: &[u8],
        known: Option<&ConnectionInfo>,
    ) -> Result<ConnectionInfo, Error> {
        match &self.topology {
            Topology::Single(server) => Ok(server.clone()),
            #[cfg(feature = "sentinel")]
            Topology::Sentinel(sentinels) => {
                /// The time limit is long enough to ask a second sentinel if the first one is down.
                const TIMEOUT: Duration = Duration::from_secs(3);
                let asked = BootTime::now();
                let (client, latest) = &mut *sentinels.lock().await;
                // Reuse an answer that another task received while this task waited for the mutex.
                if let Some(latest) = latest
                    && latest.0 >= asked
                {
                    return latest.1.clone();
                }
                let answer = match tokio::time::timeout(TIMEOUT, client.async_get_client()).await {
                    Ok(Ok(client)) => {
                        crate::connection::server(client.get_connection_info().clone())
                    }
                    Ok(Err(error)) => Err(Error::from_redis("sentinels", error)),
                    Err(_) => Err(Error::no_reply("sentinels", TIMEOUT)),
                };
                *latest = Some(Box::new((BootTime::now(), answer.clone())));
                answer
            }
            #[cfg(feature = "cluster")]
            Topology::Cluster(nodes) => {
                let first = fastrand::usize(..nodes.len());
                let mut result =
                    Err(Error::new(ErrorKind::Unavailable, "no node of the cluster replied"));
                for node in known.into_iter().chain(&nodes[first..]).chain(&nodes[..first]) {
                    result = self.ask(node, key).await;
                    if result.is_ok() {
                        break;
                    }
                }
                result
            }
            #[cfg(feature = "connection-manager")]
            Topology::Manager(_) => unreachable!("a link sends all commands to the manager"),
            Topology::Quorum(_) => {
                let text = "a quorum has no server that could run this command";
                Err(Error::new(ErrorKind::InvalidInput, text))
            }
        }
    }

    /// Asks a cluster node for a key, and returns the node that stores the key.
    #[cfg(feature = "cluster")]
    async fn ask(&self, node: &ConnectionInfo, key: &[u8]) -> Result<ConnectionInfo, Error> {
        let mut connection = self.pool.lend(node).await?;
        let fence = redis::cmd("LOCK.FENCE").arg(key).to_owned();
        let timeout = Duration::from_secs(1);
        match self.call::<redis::Value>(&mut connection, key, &fence, timeout).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                self.pool.close(connection);
                Err(error)
            }
            // An error such as WRONGTYPE comes from the node that stores the key, because other
            // nodes redirect the client.
            _ => {
                let server = connection.server.clone();
                self.pool.give_back(connection);
                Ok(server)
            }
        }
    }

    /// Sends the command, and returns the reply. If the
    /// server redirects the client, replaces the connection and repeats the command, because a
    /// server that redirects a command has not executed it.
    pub async fn call<T: FromRedisValue>(
        &self,
        connection: &mut Connection,
        key: &[u8],
        command: &Cmd,
        timeout: Duration,
    ) -> Result<T, Error> {
        let mut redirections = 0;
        loop {
            let reply = connection.call(command, timeout).await;
            let next = reply.as_ref().err().and_then(|it| redirection(it, &connection.server));
            let Some((server, is_asking)) = next.filter(|_| redirections < MAX_REDIRECTIONS) else {
                return reply;
            };
            redirections += 1;
            let next = self.pool.get(&server, connection.is_shared).await?;
            self.pool.give_back(std::mem::replace(connection, next));
            connection.asking = is_asking;
            if !is_asking {
                lock(&self.known).insert(self.slot(key), server);
            }
        }
    }
}
