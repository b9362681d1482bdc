//! A master and its replicas. Server 0 is the first master.

use super::Rule;
use super::witnesses::Observers;
use crate::support::at;
use crate::support::server::{Command, Seen, Server, address, all_of};
use redis_lock_core::{
    ClientId, Effect, Event, Link, Look, Millis, Notice, Now, Peers, Progress, Promotion, Remark,
    Reply, Settings, Standing, Stream, SuccessionEvent,
};
use std::collections::BTreeSet;

pub const TICK_MS: u64 = 100;
/// A dead connection has this added to the number of its replica.
const DEAD: usize = 100;
const PING_MS: u64 = 10_000;

/// One byte of a replication stream.
#[derive(Clone)]
enum Item {
    Command(Command),
    Notice(Notice),
    Write(u64),
    Ping,
}

/// The connection of a replica, as its master has it.
#[derive(Clone, Copy)]
struct Connection {
    replica: usize,
    offset: u64,
    heard_ms: u64,
}

#[derive(Default)]
pub struct Node {
    pub server: Server,
    pub is_down: bool,
    pub is_frozen: bool,
    /// Whether the server is on the small side of a partition.
    pub is_cut_off: bool,
    /// How long the stream of a master takes to reach this server.
    pub delay_ms: u64,
    /// The writes of commits.
    pub data: BTreeSet<u64>,
    /// The replication ID, and how much of that stream the server has.
    stream: (u64, u64),
    /// The stream of a master, with the time of each item.
    log: Vec<(u64, Item)>,
    connections: Vec<Connection>,
    peers_file: Vec<u8>,
}

impl Node {
    pub fn runs(&self) -> bool {
        !self.is_down && !self.is_frozen
    }

    pub fn serves(&self) -> bool {
        self.runs() && self.server.engine.is_master() && !self.server.is_paused
    }
}

pub struct Group {
    pub ms: u64,
    pub nodes: Vec<Node>,
    pub observers: Observers,
    /// The replies that have come later than their requests.
    pub replies: Vec<(ClientId, Reply)>,
    pub without: Option<Rule>,
}

impl Group {
    pub fn new(replicas: usize, observers: Observers, without: Option<Rule>) -> Self {
        let nodes = (0..=replicas).map(|_| Node::default()).collect();
        let mut group = Self { ms: 1_000_000, nodes, observers, replies: Vec::new(), without };
        group.start(0, true);
        for replica in 1..=replicas {
            group.start(replica, false);
            group.follow(replica, 0);
        }
        group
    }

    pub fn now(&self) -> Now {
        at(self.ms)
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub fn step(&mut self, id: usize, event: Event<'_>) -> Reply {
        let now = self.now();
        let (reply, effects) = self.nodes[id].server.step(now, event);
        self.carry_out(id, effects);
        reply
    }

    pub fn inform(&mut self, id: usize, event: SuccessionEvent<'_>) {
        self.step(id, Event::Succession(event));
    }

    pub fn carry_out(&mut self, id: usize, effects: Vec<Seen>) {
        for command in std::mem::take(&mut self.nodes[id].server.sent) {
            self.propagate(id, Item::Command(command));
        }
        for (_, effect) in effects {
            match effect {
                Effect::Reply { client, reply } => self.replies.push((client, reply)),
                Effect::Message(bytes) => {
                    self.propagate(id, Item::Notice(Notice::decode(&bytes).expect("a notice")));
                }
                Effect::Answer(bytes) => self.remark(id, Remark::decode(&bytes).expect("a remark")),
                _ => {}
            }
        }
    }

    fn propagate(&mut self, id: usize, item: Item) {
        let node = &mut self.nodes[id];
        if node.server.engine.is_master() {
            node.log.push((self.ms, item));
            node.stream.1 += 1;
        }
    }

    pub fn write(&mut self, id: usize, value: u64) {
        self.nodes[id].data.insert(value);
        self.propagate(id, Item::Write(value));
    }

    fn master_of(&self, replica: usize) -> Option<usize> {
        self.nodes.iter().position(|it| it.connections.iter().any(|it| it.replica == replica))
    }

    pub fn remark(&mut self, replica: usize, remark: Remark) {
        if let Some(master) = self.master_of(replica) {
            self.inform(master, SuccessionEvent::Remark(remark));
        }
    }

    pub fn can_reach(&self, a: usize, b: usize) -> bool {
        let [a, b] = [a, b].map(|id| &self.nodes[id]);
        a.runs() && b.runs() && a.is_cut_off == b.is_cut_off
    }

    fn stream_of(&self, id: usize) -> Stream {
        let (name, offset) = self.nodes[id].stream;
        Stream::new(&name.to_le_bytes(), offset)
    }

    fn begin_stream(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.stream = (self.ms * 10 + id as u64, 0);
        node.log.clear();
    }

    /// Starts a server with all its holds and writes, and its peers file.
    pub fn start(&mut self, id: usize, is_master: bool) {
        let now = self.now();
        let keeps_file = self.has(if is_master { Rule::Restart } else { Rule::Goodbye });
        let is_cluster = self.observers.node_timeout.is_some();
        let node = &mut self.nodes[id];
        let old = std::mem::take(&mut node.server);
        node.is_down = false;
        node.server.step(now, Event::Configure(Settings { is_cluster, ..Settings::default() }));
        node.server.step(now, Event::LoadTokens(old.engine.tokens().stored()));
        for command in old.dump(now) {
            node.server.execute(now, command);
        }
        node.server.sent.clear();
        if is_master {
            node.server.start(now);
        }
        let peers = Peers::decode(&node.peers_file).filter(|_| keeps_file).unwrap_or_default();
        self.inform(
            id,
            SuccessionEvent::Start { peers: &peers, was_master: old.engine.is_master() },
        );
        self.begin_stream(id);
    }

    pub fn crash(&mut self, id: usize) {
        self.leave_master(id);
        self.nodes[id].connections.clear();
        self.nodes[id].is_down = true;
        self.observers.disconnect(id);
    }

    pub fn exit(&mut self, id: usize) {
        self.inform(id, SuccessionEvent::StepDown(self.stream_of(id)));
        let master = self.master_of(id).filter(|_| self.observers.node_timeout.is_none());
        if master.is_some() {
            self.inform(id, SuccessionEvent::Leave);
        }
        self.nodes[id].peers_file = self.nodes[id].server.engine.peers(Some(self.now())).encode();
        self.crash(id);
        if let Some(master) = master {
            self.inform(master, SuccessionEvent::Remark(Remark::Goodbye(address(id))));
        }
    }

    /// Closes the link of a replica. Its master notices that only if it can reach the replica.
    pub fn leave_master(&mut self, replica: usize) {
        let Some(master) = self.master_of(replica) else { return };
        if self.can_reach(master, replica) {
            self.nodes[master].connections.retain(|it| it.replica != replica);
            self.inform(master, SuccessionEvent::Departure);
        } else {
            // The master keeps a dead connection, which gets no more reports.
            let connections = self.nodes[master].connections.iter_mut();
            connections.filter(|it| it.replica == replica).for_each(|it| it.replica += DEAD);
        }
    }

    /// Makes a server the replica of another one, with a full synchronization.
    pub fn follow(&mut self, replica: usize, master: usize) {
        let now = self.now();
        self.leave_master(replica);
        self.inform(replica, SuccessionEvent::StepDown(self.stream_of(replica)));
        self.step(replica, Event::Demoted);
        let source = &self.nodes[master];
        let (commands, data, stream) =
            (source.server.dump(now), source.data.clone(), source.stream);
        let node = &mut self.nodes[replica];
        for command in [Command::Flush(None)].into_iter().chain(commands) {
            node.server.execute(now, command);
        }
        node.server.is_paused = false;
        node.connections.clear();
        node.data = data;
        node.stream = stream;
        self.inform(replica, SuccessionEvent::Linked);
        self.nodes[master].connections.push(Connection { replica, offset: 0, heard_ms: self.ms });
        self.inform(master, SuccessionEvent::Arrival);
    }

    pub fn promote(&mut self, id: usize, has_master_failed: bool) {
        self.leave_master(id);
        if !self.has(Rule::Offset) {
            self.nodes[id].stream.1 = u64::MAX;
        }
        let promotion = Promotion {
            stream: self.stream_of(id),
            has_past: true,
            subscribers: self.observers.subscribers(),
            node_timeout: self.observers.node_timeout,
            has_master_failed,
            max_lag: Millis::ZERO,
        };
        self.step(id, Event::Promoted(promotion));
        self.begin_stream(id);
        self.observers.on_promotion(id, self.ms);
        let now = self.now();
        let end = self.nodes[id].server.engine.quarantine(now).map(|it| now.boot.after(it.left));
        match self.without {
            Some(Rule::Pause) => _ = self.step(id, Event::TimedQuarantine(None)),
            Some(Rule::Renewal) => _ = self.step(id, Event::TimedQuarantine(end)),
            _ => {}
        }
    }

    /// Lets a tenth of a second pass.
    pub fn tick(&mut self) {
        self.ms += TICK_MS;
        for (follower, master) in self.observers.tick(self.ms, &self.nodes) {
            if self.master_of(follower) != Some(master) && self.can_reach(follower, master) {
                self.follow(follower, master);
            }
        }
        for id in 0..self.nodes.len() {
            if self.nodes[id].runs() && self.nodes[id].server.engine.is_master() {
                self.replicate(id);
                self.work(id);
            }
            if self.nodes[id].runs() {
                self.nodes[id].peers_file = self.nodes[id].server.engine.peers(None).encode();
            }
        }
    }

    fn replicate(&mut self, master: usize) {
        if self.ms.is_multiple_of(PING_MS) {
            self.propagate(master, Item::Ping);
        }
        for index in 0..self.nodes[master].connections.len() {
            let replica = self.nodes[master].connections[index].replica;
            if replica >= DEAD || !self.can_reach(master, replica) {
                continue;
            }
            while let Some((sent_ms, item)) =
                self.nodes[master].log.get(self.nodes[replica].stream.1 as usize).cloned()
                && sent_ms + self.nodes[replica].delay_ms < self.ms
            {
                self.apply(replica, item);
            }
            let offset = self.nodes[replica].stream.1;
            self.nodes[master].connections[index] =
                Connection { replica, offset, heard_ms: self.ms };
        }
    }

    fn apply(&mut self, replica: usize, item: Item) {
        let now = self.now();
        let node = &mut self.nodes[replica];
        node.stream.1 += 1;
        match item {
            Item::Command(command) => drop(node.server.execute(now, command)),
            Item::Notice(notice) => self.inform(replica, SuccessionEvent::Notice(&notice)),
            Item::Write(value) => _ = node.data.insert(value),
            Item::Ping => {}
        }
        self.nodes[replica].server.sent.clear();
    }

    /// Does the background work of a master.
    fn work(&mut self, id: usize) {
        let now = self.now();
        let engine = &self.nodes[id].server.engine;
        let needs_look = engine.needs_look(now.boot);
        if needs_look || engine.needs_report() || self.nodes[id].server.is_paused {
            if needs_look {
                self.look(id);
            }
            self.report(id);
        }
        let server = &mut self.nodes[id].server;
        server.turn(now);
        let mut effects = all_of(|| server.time_out(now, 10));
        if !server.is_paused {
            effects.extend(all_of(|| server.expire(now, 10)));
            effects.extend(all_of(|| server.grant_next(now)));
        }
        self.carry_out(id, effects);
        if self.nodes[id].serves() && self.nodes[id].server.engine.owes_greeting() {
            self.inform(id, SuccessionEvent::Greet);
        }
    }

    fn look(&mut self, id: usize) {
        let link = |it: &Connection| Link {
            address: address(it.replica % DEAD),
            silence: (it.offset > 0).then(|| at_most(self.ms - it.heard_ms)),
        };
        let replicas = Vec::from_iter(self.nodes[id].connections.iter().map(link));
        let view = self.observers.view(id, self.ms, self.without);
        let look = Look { replicas: &replicas, witnesses: view.witnesses() };
        self.inform(id, SuccessionEvent::Look(look));
    }

    fn report(&mut self, id: usize) {
        let offset = self.nodes[id].stream.1;
        let progress = |it: &Connection| Progress {
            address: address(it.replica % DEAD),
            offset: if self.has(Rule::Confirmation) { it.offset } else { offset },
        };
        let replicas = Vec::from_iter(self.nodes[id].connections.iter().map(progress));
        self.step(id, Event::Report { offset, replicas: &replicas });
        if !self.has(Rule::Drop) && self.nodes[id].server.engine.late_replicas() > 0 {
            let standing = Standing { can_be_promoted: false, ..Standing::USUAL };
            for replica in 0..self.nodes.len() {
                self.inform(
                    id,
                    SuccessionEvent::Remark(Remark::Standing(address(replica), standing)),
                );
            }
        }
    }
}

/// Returns a silence as a server reports it, which counts whole seconds.
pub fn at_most(ms: u64) -> Millis {
    Millis::new((ms / 1_000 + 1) * 1_000)
}
