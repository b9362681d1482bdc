//! Owners that send their requests to any server that claims to be a master.

use super::group::Group;
use crate::support::client_id;
use crate::support::request::{Action, Request};
use fastrand::Rng;
use redis_lock_core::{
    ClientId, Confirmations, Event, HoldSpec, Millis, Options, Refusal, Reply, Wait,
};
use std::collections::{BTreeMap, BTreeSet};

const KEYS: usize = 12;
const USUAL_TTLS_MS: [u64; 3] = [3_000, 12_000, 30_000];
const LONG_TTL_MS: u64 = 300_000;

/// A broken promise.
#[derive(Debug)]
#[expect(dead_code, reason = "a failed test prints the fields")]
pub enum Fault {
    SecondHolder { key: usize, ms: u64 },
    LostCommit(u64),
}

/// The meaning of a positive reply to its client.
#[derive(Clone, Copy)]
enum Promise {
    Lease { key: usize, owner: u64, until_ms: u64 },
    Commit(u64),
}

pub struct Clients {
    random: Rng,
    /// Whether the clients also send commits and ask for long leases.
    pub has_long_work: bool,
    /// For each key, the owner that counts on it, and until when.
    beliefs: [Option<(u64, u64)>; KEYS],
    /// The requests whose replies are withheld, with their servers.
    pending: BTreeMap<ClientId, (usize, Promise)>,
    acknowledged: BTreeSet<u64>,
    last_number: u64,
    pub fault: Option<Fault>,
}

impl Clients {
    pub fn new(random: Rng) -> Self {
        Self {
            random,
            has_long_work: true,
            beliefs: [None; KEYS],
            pending: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            last_number: 0,
            fault: None,
        }
    }

    /// Takes the replies that have come, and sends a request to each master.
    pub fn act(&mut self, group: &mut Group) {
        for (client, reply) in std::mem::take(&mut group.replies) {
            let (id, promise) = self.pending.remove(&client).expect("the client waits");
            group.step(id, Event::Buffered(client));
            group.step(id, Event::Written(Some(client)));
            self.on_reply(group.ms, promise, &reply);
        }
        for id in 0..group.nodes.len() {
            if group.nodes[id].serves() {
                self.send(group, id);
            }
        }
    }

    fn send(&mut self, group: &mut Group, id: usize) {
        self.last_number += 1;
        let client = client_id(self.last_number);
        let (promise, reply) = match self.has_long_work && self.random.u32(..5) == 0 {
            true => (Promise::Commit(self.last_number), commit(group, id, client)),
            false => self.use_lock(group, id, client),
        };
        match reply {
            Reply::Withheld => _ = self.pending.insert(client, (id, promise)),
            reply => self.on_reply(group.ms, promise, &reply),
        }
    }

    fn use_lock(&mut self, group: &mut Group, id: usize, client: ClientId) -> (Promise, Reply) {
        let key = self.random.usize(..KEYS);
        let is_long = self.has_long_work && self.random.u32(..8) == 0;
        let ttl_ms = if is_long { LONG_TTL_MS } else { USUAL_TTLS_MS[self.random.usize(..3)] };
        let ttl = Millis::new(ttl_ms);
        let holder = self.beliefs[key].filter(|(_, until_ms)| group.ms < *until_ms);
        let (owner, action) = match (holder, self.random.u32(..10)) {
            (Some((owner, _)), 0) => (owner, Action::extend(ttl, None)),
            (Some((owner, _)), 1) => {
                self.release(key, owner);
                (owner, Action::RELEASE)
            }
            _ => {
                let spec = HoldSpec { ttl, options: Options::USUAL };
                (client.get(), Action::acquire(spec, Wait::No))
            }
        };
        let request = Request::new(&[key.to_string()], owner.to_string(), action).on(client);
        let now = group.now();
        let (reply, effects) = group.nodes[id].server.send(now, &request);
        group.carry_out(id, effects);
        let until_ms = if request.is_release() { 0 } else { group.ms + ttl_ms };
        (Promise::Lease { key, owner, until_ms }, reply)
    }

    /// The owner stops counting on its lock, and on the extensions that are under way.
    fn release(&mut self, key: usize, released: u64) {
        self.beliefs[key] = None;
        for (_, promise) in self.pending.values_mut() {
            if let Promise::Lease { owner, until_ms, .. } = promise
                && *owner == released
            {
                *until_ms = 0;
            }
        }
    }

    fn on_reply(&mut self, ms: u64, promise: Promise, reply: &Reply) {
        match promise {
            _ if !matches!(reply, Reply::Token(_) | Reply::Yes) => {}
            Promise::Commit(value) => _ = self.acknowledged.insert(value),
            Promise::Lease { until_ms, .. } if until_ms <= ms => {}
            Promise::Lease { key, owner, until_ms } => {
                let (other, other_ms) = self.beliefs[key].unwrap_or_default();
                if other != owner && ms < other_ms {
                    self.fault.get_or_insert(Fault::SecondHolder { key, ms });
                }
                self.beliefs[key] = Some((owner, until_ms.max(other_ms)));
            }
        }
    }

    /// Checks that this master has each commit that a client has seen succeed.
    pub fn check_commits(&mut self, group: &Group, master: usize) {
        if let Some(lost) = self.acknowledged.difference(&group.nodes[master].data).next() {
            self.fault.get_or_insert(Fault::LostCommit(*lost));
        }
    }
}

/// Runs a commit as the module does, apart from the check of its token. It writes the client's ID.
pub fn commit(group: &mut Group, id: usize, client: ClientId) -> Reply {
    let engine = &group.nodes[id].server.engine;
    if let Some(quarantine) = engine.quarantine_of_commits(group.now().boot) {
        return Reply::Refused(Refusal::Quarantine(quarantine));
    }
    if let Err(refusal) = engine.check_none_is_late() {
        return Reply::Refused(refusal);
    }
    let waits = engine.confirms_commits();
    group.write(id, client.get());
    if waits { group.step(id, Event::Committed(client, Confirmations::All)) } else { Reply::Yes }
}
