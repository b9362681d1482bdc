//! The client, and the ways to create one.

use crate::connection::server;
use crate::error::{Error, ErrorKind};
use crate::mutex::lock;
use crate::node::Node;
use crate::servers::{Servers, Topology};
use redis::IntoConnectionInfo;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

/// A client for one server, a replicated master, a cluster, or a quorum of servers. Clones share
/// their connections.
///
/// All held locks share one connection per server. A lock that the program waits for, and a lock with
/// [`session`](crate::Lock::session), has its own connection.
///
/// ```
/// let locks = redis_lock_client::Client::open("redis://127.0.0.1/")?;
/// let seat = locks.lock("seat:42");
/// # Ok::<_, redis_lock_client::Error>(())
/// ```
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    servers: Servers,
    turns: Mutex<HashMap<Vec<Vec<u8>>, Turn>>,
}

/// A mutex that allows only one caller at a time to request the same lock from the server.
pub(crate) type Turn = Arc<tokio::sync::Mutex<()>>;

impl fmt::Debug for Client {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Client")
    }
}

impl Client {
    /// Creates a client for one server, such as `redis://127.0.0.1/`. The client connects when it
    /// is first used.
    ///
    /// All constructors leave a string to the crate `redis`, which ignores `?db=2`. Pass a URL that
    /// can have parameters through [`parse_url`](crate::parse_url).
    pub fn open(address: impl IntoConnectionInfo) -> Result<Self, Error> {
        Ok(Self::new(Topology::Single(server(address)?)))
    }

    /// Creates a client for the master that the sentinels report. After a failover, the client
    /// switches to the new master. The sentinel client must be configured for the master
    /// ([`redis::sentinel::SentinelServerType::Master`]).
    #[cfg(feature = "sentinel")]
    pub fn sentinel(sentinels: redis::sentinel::SentinelClient) -> Self {
        Self::new(Topology::Sentinel((sentinels, None).into()))
    }

    /// Creates a client for a cluster. Pass the addresses of several nodes, because the client
    /// needs one reachable node to find the others. All nodes must use the same user, password and
    /// TLS settings.
    #[cfg(feature = "cluster")]
    pub fn cluster<A: IntoConnectionInfo>(
        nodes: impl IntoIterator<Item = A>,
    ) -> Result<Self, Error> {
        let nodes = nodes.into_iter().map(server).collect::<Result<Vec<_>, _>>()?;
        match nodes.is_empty() {
            true => Err(Error::new(ErrorKind::InvalidInput, "a cluster has at least one node")),
            false => Ok(Self::new(Topology::Cluster(nodes))),
        }
    }

    /// Creates a client for 1 to 64 independent servers without replicas. A client holds a lock if
    /// a majority of the servers has granted it, so the lock survives the failure of a minority.
    /// Choose an odd number of servers: four servers tolerate no more failures than three. Set
    /// `redislock.quarantine yes` on every server.
    ///
    /// The servers have no common wait queue, so a waiting client tries again after random pauses.
    /// A quorum supports only exclusive locks on one key.
    pub fn quorum<A: IntoConnectionInfo>(
        servers: impl IntoIterator<Item = A>,
    ) -> Result<Self, Error> {
        let nodes = servers.into_iter().map(|address| Ok(Node::new(server(address)?)));
        let nodes = nodes.collect::<Result<Arc<[_]>, Error>>()?;
        match nodes.len() {
            1..=64 => Ok(Self::new(Topology::Quorum(nodes))),
            _ => Err(Error::new(ErrorKind::InvalidInput, "a quorum has from 1 to 64 servers")),
        }
    }

    /// Creates a client that opens no connections, but uses the program's connection manager.
    ///
    /// Prefer [`Client::open`], because a manager has limits. Each waiter and each holder asks the
    /// server every 50 ms. [`session`](crate::Lock::session) is not available. A manager stops with
    /// its runtime, so release all locks before `main` ends.
    #[cfg(feature = "connection-manager")]
    pub fn from_manager(manager: redis::aio::ConnectionManager) -> Self {
        Self::new(Topology::Manager(manager))
    }

    fn new(topology: Topology) -> Self {
        Self(Arc::new(Inner { servers: Servers::new(topology), turns: Mutex::default() }))
    }

    pub(crate) fn servers(&self) -> &Servers {
        &self.0.servers
    }

    /// Returns the servers of a quorum.
    pub(crate) fn nodes(&self) -> Option<&Arc<[Node]>> {
        match &self.servers().topology {
            Topology::Quorum(nodes) => Some(nodes),
            _ => None,
        }
    }

    /// Returns the mutex for these keys. Callers that wait for the same lock take turns, so that
    /// only one of them needs a connection.
    pub(crate) fn turn(&self, keys: &[Vec<u8>]) -> Turn {
        let mut turns = lock(&self.0.turns);
        if turns.len() > 1_000 {
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        }
        Arc::clone(turns.entry(keys.to_vec()).or_default())
    }
}
