//! The sentinels and the cluster nodes, as the server's own commands show them.

use super::api::Context;
use super::encoded::items;

const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";

/// The connection on which a sentinel sends commands.
pub struct SentinelClient {
    pub id: u64,
    pub name: String,
    pub age_s: u64,
    pub idle_s: u64,
}

/// A line of CLUSTER NODES.
pub struct Node {
    pub id: String,
    /// The ID of its master, if it is a replica.
    pub master: String,
    /// The wall clock time of its latest pong.
    pub pong_ms: u64,
    pub has_slots: bool,
    flags: String,
}

impl Node {
    fn of_line(line: &str) -> Option<Self> {
        let words = Vec::from_iter(line.split(' '));
        let [id, _, flags, master, _, pong, _, _, ref slots @ ..] = words[..] else { return None };
        Some(Self {
            id: id.into(),
            master: master.into(),
            pong_ms: pong.parse().ok()?,
            // A slot that migrates looks like `[42->-ID]`.
            has_slots: slots.iter().any(|it| !it.starts_with('[')),
            flags: flags.into(),
        })
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.split(',').any(|it| it == flag)
    }
}

impl SentinelClient {
    fn of_line(line: &str) -> Option<Self> {
        let field = |name| line.split(' ').find_map(|it| it.strip_prefix(name));
        let number = |name| field(name)?.parse().ok();
        let name = field("name=sentinel-")?.strip_suffix("-cmd")?.to_owned();
        Some(Self { name, id: number("id=")?, age_s: number("age=")?, idle_s: number("idle=")? })
    }
}

impl Context<'_> {
    /// Returns the sentinels among all clients. With many clients, this takes long.
    pub fn all_sentinels(self) -> Vec<SentinelClient> {
        self.sentinels_in(b"TYPE", b"normal")
    }

    /// Returns the sentinel with this client ID, if it is still connected.
    pub fn sentinel(self, id: u64) -> Option<SentinelClient> {
        self.sentinels_in(b"ID", id.to_string().as_bytes()).pop()
    }

    fn sentinels_in(self, filter: &[u8], value: &[u8]) -> Vec<SentinelClient> {
        let reply = self.query(c"CLIENT", [b"LIST", filter, value]);
        let text = reply.as_ref().and_then(|it| it.text(&[])).unwrap_or_default();
        text.lines().filter_map(SentinelClient::of_line).collect()
    }

    /// Returns the number of clients that listen to the channel of the sentinels.
    pub fn sentinel_subscribers(self) -> usize {
        let reply = self.query(c"PUBSUB", [b"NUMSUB", HELLO_CHANNEL]);
        match reply.and_then(|it| items(it.encoded()).last()?.number()) {
            Some(count) => count as usize,
            // PUBSUB has been renamed. A sentinel ignores an empty message.
            None => self.publish(HELLO_CHANNEL, b"", false),
        }
    }

    /// Returns the nodes of the cluster, or `None` without one, or if CLUSTER has been renamed.
    pub fn nodes(self) -> Option<Vec<Node>> {
        let reply = self.flags().is_cluster().then(|| self.query(c"CLUSTER", [b"NODES"]))??;
        let nodes = Vec::from_iter(reply.text(&[])?.lines().filter_map(Node::of_line));
        (!nodes.is_empty()).then_some(nodes)
    }
}
