//! A master's view of its replicas and witnesses, taken about twice a second.

use crate::time::Millis;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The hash of a replica's address. A master knows its replicas by address, not by number, because
/// a new replica could otherwise stand in for a promoted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address(u64);

impl Address {
    /// Returns the hash of a host and a port, as the master's ROLE shows them.
    pub fn new(host: &[u8], port: &[u8]) -> Self {
        Self(xxh3_64_with_seed(host, xxh3_64(port)))
    }
}

/// One look of a master.
#[derive(Clone, Copy, Debug)]
pub struct Look<'a> {
    /// The connections of replicas.
    pub replicas: &'a [Link],
    /// Those who can promote one of the replicas.
    pub witnesses: Witnesses<'a>,
}

/// The connection of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    /// Its address.
    pub address: Address,
    /// It has reported an offset within this time. `None` for a replica that still synchronizes,
    /// and for a backup tool.
    pub silence: Option<Millis>,
}

/// The witnesses of a master.
#[derive(Clone, Copy, Debug)]
pub enum Witnesses<'a> {
    /// The master is in no cluster. It may have no sentinels either.
    Sentinels {
        /// The number of clients that listen to the channel of the sentinels.
        subscribers: usize,
        /// One active connection of each sentinel that the server can name.
        connections: &'a [Sentinel],
    },
    /// The masters of a cluster.
    Cluster {
        /// `cluster-node-timeout`.
        node_timeout: Millis,
        /// The time since the latest pong of each master that has slots. It is zero for this one.
        silences: &'a [Millis],
        /// Whether the cluster knows a replica of this master, even one that is down.
        has_replica: bool,
    },
}

/// The connection on which a sentinel sends its commands.
#[derive(Clone, Copy, Debug)]
pub struct Sentinel {
    /// The connection is at least this old.
    pub age: Millis,
    /// The sentinel has sent a command within this time.
    pub silence: Millis,
}
