//! Three sentinels, or the two other masters of a cluster.

use super::Rule;
use super::group::{Node, at_most};
use redis_lock_core::{Millis, Sentinel, Witnesses};
use std::collections::BTreeMap;

/// How long a witness that reaches the new master can take to hear of it.
const NEWS_MS: u64 = 1_500;
/// How long a sentinel lets a second master be, before it demotes that server.
const DEMOTION_MS: u64 = 12_000;
/// After this time without a reply, a sentinel connects anew.
const RECONNECT_MS: u64 = 2_500;

#[derive(Clone, Copy)]
struct Connection {
    opened_ms: u64,
    heard_ms: u64,
}

#[derive(Default)]
pub struct Witness {
    pub is_down: bool,
    pub is_cut_off: bool,
    /// The server that it takes for the master.
    master: usize,
    /// Since when it could have heard of another one.
    news_ms: Option<u64>,
    /// Its connection to each server.
    connections: BTreeMap<usize, Connection>,
}

pub struct Observers {
    /// `None` for sentinels.
    pub node_timeout: Option<Millis>,
    pub all: Vec<Witness>,
    /// Whether the witnesses make the other replicas follow a new master at once.
    pub moves_replicas: bool,
    master: usize,
}

/// One server's view of the witnesses.
pub struct View {
    node_timeout: Option<Millis>,
    subscribers: usize,
    sentinels: Vec<Sentinel>,
    silences: Vec<Millis>,
}

impl View {
    pub fn witnesses(&self) -> Witnesses<'_> {
        match self.node_timeout {
            Some(node_timeout) => {
                Witnesses::Cluster { node_timeout, silences: &self.silences, has_replica: true }
            }
            None => {
                Witnesses::Sentinels { subscribers: self.subscribers, connections: &self.sentinels }
            }
        }
    }
}

impl Observers {
    pub fn sentinels(count: usize) -> Self {
        Self {
            node_timeout: None,
            all: (0..count).map(|_| Witness::default()).collect(),
            moves_replicas: true,
            master: 0,
        }
    }

    pub fn cluster(node_timeout_ms: u64) -> Self {
        Self { node_timeout: Some(Millis::new(node_timeout_ms)), ..Self::sentinels(2) }
    }

    pub fn subscribers(&self) -> usize {
        self.all.iter().filter(|it| !it.is_down && self.node_timeout.is_none()).count()
    }

    /// Closes all connections to a server, as its end or SENTINEL RESET does.
    pub fn disconnect(&mut self, id: usize) {
        self.all.iter_mut().for_each(|it| _ = it.connections.remove(&id));
    }

    pub fn on_promotion(&mut self, id: usize, ms: u64) {
        self.master = id;
        if self.node_timeout.is_none() {
            self.disconnect(id);
        }
        for witness in self.all.iter_mut().filter(|it| !it.is_cut_off) {
            witness.news_ms = Some(ms);
        }
    }

    /// Lets each witness speak. Returns the servers that must follow another one.
    pub fn tick(&mut self, ms: u64, nodes: &[Node]) -> Vec<(usize, usize)> {
        let is_cluster = self.node_timeout.is_some();
        let interval_ms = self.node_timeout.map_or(1_000, |it| it.get() / 2);
        let mut orders = Vec::new();
        for witness in self.all.iter_mut().filter(|it| !it.is_down) {
            witness.hear_news(ms, self.master, nodes, is_cluster);
            let is_cut_off = witness.is_cut_off;
            let reached = nodes.iter().enumerate();
            for (id, node) in reached.filter(|(_, it)| it.runs() && it.is_cut_off == is_cut_off) {
                let is_replaced = id != witness.master && node.server.engine.is_master();
                // A node corrects an old claim before it answers.
                if is_cluster && is_replaced && id != self.master {
                    orders.push((id, self.master));
                    continue;
                }
                let new = Connection { opened_ms: ms, heard_ms: ms };
                let connection = witness.connections.entry(id).or_insert(new);
                if connection.heard_ms + interval_ms + RECONNECT_MS < ms {
                    *connection = new;
                } else if connection.heard_ms + interval_ms <= ms {
                    connection.heard_ms = ms;
                }
                let is_due =
                    !is_replaced && self.moves_replicas || connection.opened_ms + DEMOTION_MS <= ms;
                if id != self.master && witness.master == self.master && self.master != 0 && is_due
                {
                    orders.push((id, self.master));
                }
            }
        }
        orders
    }

    pub fn view(&self, id: usize, ms: u64, without: Option<Rule>) -> View {
        let connections = self.all.iter().map(|witness| {
            let connection = witness.connections.get(&id).copied();
            let lie = connection.map(|it| Connection { opened_ms: 0, ..it });
            match without {
                Some(Rule::Evidence) => Some(Connection { opened_ms: 0, heard_ms: ms }),
                Some(Rule::OldConnection) => lie,
                _ => connection,
            }
        });
        let connections = Vec::from_iter(connections);
        let sentinel = |it: &Connection| Sentinel {
            age: Millis::new(((ms - it.opened_ms) / 1_000).saturating_sub(1) * 1_000),
            silence: at_most(ms - it.heard_ms),
        };
        let active = connections.iter().flatten().filter(|it| ms - it.heard_ms < 3_000);
        let silence = |it: &Option<Connection>| Millis::new(ms - it.map_or(0, |it| it.heard_ms));
        View {
            node_timeout: self.node_timeout,
            subscribers: connections.iter().flatten().count(),
            sentinels: active.map(sentinel).collect(),
            silences: connections.iter().map(silence).chain([Millis::ZERO]).collect(),
        }
    }
}

impl Witness {
    fn hear_news(&mut self, ms: u64, master: usize, nodes: &[Node], is_cluster: bool) {
        if self.master == master || self.is_cut_off != nodes[master].is_cut_off {
            return;
        }
        if *self.news_ms.get_or_insert(ms) + NEWS_MS <= ms {
            if !is_cluster {
                self.connections.clear();
            }
            self.master = master;
            self.news_ms = None;
        }
    }
}
