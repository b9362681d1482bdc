//! Tests slot migrations and failovers in a cluster while clients acquire locks.

use crate::campaign::Campaign;
use crate::clients::{Clients, Habits, USUAL};
use crate::history::Rule;
use crate::support::cluster::{
    Layout, form, give, migrate, open, slots_by_port, state_of_move, wait_for_health,
};
use crate::support::eventually::within;
use crate::support::grant::lock;
use crate::support::{Client, Server, eventually, pass};
use crate::target::{KEY, LONG_TTL, QUARANTINE, Target, allow_long_ttl, cut_off};
use std::time::Duration;

/// How long the test waits for a planned failover before it sends CLUSTER FAILOVER again.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(6);

/// A new master's tokens are this far ahead of its clock. If a slot moves off that master meanwhile,
/// a free lock can get a smaller token, as docs/GUARANTEES.md says.
const LEAD_OF_TOKENS: Duration = Duration::from_secs(2);

pub const HABITS: Habits = Habits { keys: 6, locks_pairs: false, ..USUAL };

struct Cluster {
    servers: Vec<Server>,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    MoveSlot,
    MoveWholeSlot,
    PlannedFailover,
    /// CLUSTER FAILOVER TAKEOVER: a replica becomes master without a vote of the other masters.
    Takeover,
    MasterDies,
    MasterStops,
}

pub fn await_health(servers: &[Server]) {
    wait_for_health(&mut Vec::from_iter(servers.iter().map(Server::client)));
}

impl Cluster {
    /// Starts three masters with `replicas` replicas each.
    fn start(replicas: usize, settings: &[&str]) -> Self {
        let cluster = ["cluster-enabled yes", "cluster-node-timeout 2000", "appendonly yes"];
        let settings = [&cluster, settings].concat();
        let servers: Vec<_> = (0..3 + 3 * replicas).map(|_| Server::with(&settings)).collect();
        form(&servers, Layout { masters: 3, replicas_each: replicas });
        Self { servers }
    }

    fn ports(&self) -> Vec<u16> {
        self.servers.iter().map(Server::port).collect()
    }

    /// Returns the index in `servers` of the master that serves a slot.
    fn owner(&self, slot: u32) -> usize {
        let slots = slots_by_port(&mut self.servers[0].client());
        let owner = slots.iter().find(|(first, last, _)| (*first..=*last).contains(&slot));
        let port = owner.expect("every slot has an owner").2;
        self.servers.iter().position(|server| server.port() == port).expect("one of ours")
    }

    fn replica_of(&self, master: usize) -> usize {
        let port = self.servers[master].port().to_string();
        let follows = |server: &Server| {
            let mut client = server.client();
            client.info("role") == "slave" && client.info("master_port") == port
        };
        self.servers.iter().position(follows).expect("each master has a replica")
    }

    fn slot(&self, key: u32) -> u32 {
        self.servers[0].client().number(&format!("CLUSTER KEYSLOT {}", lock(key))) as u32
    }

    /// Injects a fault just after a grant. Before a takeover, the replica misses that grant.
    fn aim(&mut self, fault: Fault, campaign: &mut Campaign) -> Target {
        self.servers.iter().for_each(allow_long_ttl);
        let slot = self.slot(KEY);
        let master = self.owner(slot);
        if let Fault::Takeover = fault {
            cut_off(&mut self.servers[self.replica_of(master)].client());
        }
        let mut target = Target::acquire(KEY, LONG_TTL, self.servers[master].port());
        self.inject(fault, slot, campaign);
        let heir = eventually("the slot has another owner", || {
            Some(self.owner(slot)).filter(|&owner| owner != master)
        });
        target.contest(self.servers[heir].port(), &[QUARANTINE]);
        target
    }

    /// Injects a fault that affects a slot.
    fn inject(&mut self, fault: Fault, slot: u32, campaign: &mut Campaign) {
        let master = self.owner(slot);
        match fault {
            Fault::MoveSlot | Fault::MoveWholeSlot => {
                let slots = slots_by_port(&mut self.servers[0].client());
                let others = slots.iter().filter(|it| it.2 != self.servers[master].port());
                let ports: Vec<u16> = others.map(|it| it.2).collect();
                let port = ports[campaign.random.usize(..ports.len())];
                let target = self.servers.iter().find(|it| it.port() == port).expect("one of ours");
                move_slot(slot, &self.servers[master], target, fault);
            }
            Fault::PlannedFailover | Fault::Takeover => {
                let mut replica = self.servers[self.replica_of(master)].client();
                let mode = if matches!(fault, Fault::Takeover) { " TAKEOVER" } else { "" };
                let command = format!("CLUSTER FAILOVER{mode}");
                // Redis aborts a planned failover after five seconds and does not retry it.
                eventually("the replica is promoted", || {
                    replica.try_call(&command.split(' ').collect::<Vec<_>>()).ok();
                    within(FAILOVER_TIMEOUT, || is_master(&mut replica))
                });
            }
            Fault::MasterDies | Fault::MasterStops => {
                let mut replica = self.servers[self.replica_of(master)].client();
                if matches!(fault, Fault::MasterDies) {
                    self.servers[master].kill();
                    await_promotion(&mut replica);
                    self.servers[master].start_again();
                } else {
                    self.servers[master].signal("STOP");
                    await_promotion(&mut replica);
                    pass(campaign.up_to(1_000));
                    self.servers[master].signal("CONT");
                }
            }
        }
    }
}

fn await_promotion(replica: &mut Client) {
    eventually("the replica is promoted", || is_master(replica));
}

pub fn is_master(client: &mut Client) -> Option<()> {
    (client.info("role") == "master").then_some(())
}

/// Migrates a slot key by key, as redis-cli does, or with CLUSTER MIGRATESLOTS of Valkey 9.
fn move_slot(slot: u32, from: &Server, to: &Server, fault: Fault) {
    let mut source = from.client();
    let mut target = to.client();
    let name = target.text("CLUSTER MYID");
    let whole = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {name}");
    let is_whole = matches!(fault, Fault::MoveWholeSlot);
    if is_whole && source.try_call(&whole.split(' ').collect::<Vec<_>>()).is_ok() {
        eventually("the slot moves", || (state_of_move(&mut source) == "success").then_some(()));
        return;
    }
    open(slot, &mut source, &mut target);
    move_keys(slot, &mut source, to);
    give(slot, &mut source, &mut target);
}

/// Migrates the keys of an open slot, one by one.
pub fn move_keys(slot: u32, source: &mut Client, to: &Server) {
    let list = format!("CLUSTER GETKEYSINSLOT {slot} 10");
    while let Some(key) = source.texts(&list).first() {
        migrate(key, source, to);
    }
}

fn run(mut cluster: Cluster, trials: u64, faults: &[Fault], aimed: Fault, promised: &[Rule]) {
    let mut campaign = Campaign::start(trials);
    let clients = Clients::start(&cluster.ports(), HABITS, campaign.random.u64(..));
    clients.await_grants();
    while campaign.next_trial() {
        pass(campaign.up_to(100));
        let fault = campaign.choose(faults);
        let slot = cluster.slot(campaign.random.u32(..HABITS.keys));
        cluster.inject(fault, slot, &mut campaign);
        await_health(&cluster.servers);
        if !matches!(fault, Fault::MoveSlot | Fault::MoveWholeSlot) {
            pass(LEAD_OF_TOKENS);
        }
        clients.await_grants();
    }
    let grants = clients.stop();
    cluster.servers.iter_mut().for_each(Server::assert_healthy);
    campaign.check(&grants, promised);
    cluster.aim(aimed, &mut campaign).assert_one_holder();
}

#[test]
fn slots_move_while_locks_are_held() {
    let cluster = Cluster::start(0, &[]);
    run(cluster, 12, &[Fault::MoveSlot, Fault::MoveWholeSlot], Fault::MoveSlot, &Rule::ALL);
}

#[test]
fn with_quarantine_no_cluster_failover_gives_a_lock_to_two_clients() {
    use Fault::*;
    let cluster = Cluster::start(
        1,
        &["min-replicas-max-lag 2", "redislock.quarantine yes", "redislock.max-ttl-ms 400"],
    );
    let faults = [PlannedFailover, Takeover, MasterDies, MasterStops, MoveSlot, MoveWholeSlot];
    run(cluster, 3, &faults, Takeover, &Rule::OF_FAILOVERS);
}
