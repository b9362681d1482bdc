//! A cluster of three shards, each with a master and its replicas.

use super::{Deployment, Fault, Hosts, Setup, expect_one_holder, network, pass_outage};
use crate::campaign::Campaign;
use crate::clients::{Clients, Habits};
use crate::cluster::{FAILOVER_TIMEOUT, await_health, is_master};
use crate::history::Rule;
use crate::support::cluster::{Layout, form, slots_by_port};
use crate::support::eventually::within;
use crate::support::grant::lock;
use crate::support::{Client, eventually, pass};
use crate::target::{KEY, Target};
use std::ops::RangeInclusive;
use std::time::Duration;

const SHARDS: usize = 3;

const SETTINGS: [&str; 2] = ["cluster-enabled yes", "cluster-node-timeout 2000"];

/// An election takes about three seconds. Shorter leases would have expired before it ends.
pub const MAX_TTL: &str = "redislock.max-ttl-ms 6000";

pub struct Cluster {
    pub hosts: Hosts,
    replicas_each: usize,
}

impl Cluster {
    pub fn start(setup: Setup, replicas_each: usize, settings: &[&str]) -> Self {
        let mut settings = [&SETTINGS, settings].concat();
        if setup.confirms_grants() {
            settings.push("cluster-allow-replica-migration no");
        }
        let hosts = Hosts::start((1 + replicas_each) * SHARDS, setup, &settings);
        form(&hosts.servers, Layout { masters: SHARDS, replicas_each });
        let cluster = Self { hosts, replicas_each };
        cluster.await_health();
        cluster
    }

    /// Returns the slots and the master of each shard.
    pub fn shards(&self) -> Vec<(RangeInclusive<u32>, usize)> {
        let slots = slots_by_port(&mut self.hosts.servers[0].client());
        let host = |port| self.hosts.gates.iter().position(|gate| gate.port() == port);
        let shard = |(first, last, port)| (first..=last, host(port).expect("one of ours"));
        slots.into_iter().map(shard).collect()
    }

    /// Restarts servers that no longer reply. Redis 8.8 can loop forever in `clusterNodeGetMaster`
    /// when an old master returns.
    pub fn restart_stuck(&mut self) {
        pass(Duration::from_secs(1));
        for host in 0..self.hosts.servers.len() {
            let port = self.hosts.servers[host].port();
            if within(Duration::from_secs(10), || network::is_master(port).ok()).is_none() {
                println!("  the server on port {port} is stuck");
                self.hosts.kill(host, true);
                self.hosts.heal_server(host);
            }
        }
    }

    pub fn await_health(&self) {
        await_health(&self.hosts.servers);
        eventually("each master has its replicas", || {
            (0..self.hosts.servers.len()).for_each(|host| self.move_up(host));
            let masters = self.shards().into_iter().map(|it| it.1);
            masters
                .into_iter()
                .all(|master| self.hosts.has_replicas(master, self.replicas_each))
                .then_some(())
        });
    }

    /// If a replica follows another replica, makes it follow the master directly. Without replica
    /// migration, a replica can keep following a deposed master.
    fn move_up(&self, host: usize) {
        let above = |host: usize| {
            let mut client = self.hosts.servers[host].client();
            let port = (client.info("role") == "slave").then(|| client.info("master_port"));
            self.hosts.gates.iter().position(|gate| Some(gate.port().to_string()) == port)
        };
        if let Some(master) = above(host).and_then(above).filter(|&master| master != host) {
            let name = self.hosts.servers[master].client().text("CLUSTER MYID");
            self.hosts.order(host, &format!("CLUSTER REPLICATE {name}"));
        }
    }

    pub fn replicas_of(&self, master: usize) -> Vec<usize> {
        let port = self.hosts.gates[master].port().to_string();
        let follows = |&host: &usize| {
            let mut client = self.hosts.servers[host].client();
            client.info("role") == "slave" && client.info("master_port") == port
        };
        let replicas: Vec<usize> = (0..self.hosts.servers.len()).filter(follows).collect();
        assert_eq!(replicas.len(), self.replicas_each);
        replicas
    }

    pub fn slot(&self, key: &str) -> u32 {
        self.hosts.servers[0].client().number(&format!("CLUSTER KEYSLOT {key}")) as u32
    }

    pub fn master_of(&self, key: &str) -> usize {
        let slot = self.slot(key);
        let shard = self.shards().into_iter().find(|(slots, _)| slots.contains(&slot));
        shard.expect("every slot has an owner").1
    }

    /// Sends a form of CLUSTER FAILOVER to a replica, and waits until that replica is the master.
    pub fn promote(&self, successor: usize, command: &str) {
        let mut replica = self.hosts.servers[successor].client();
        // A server aborts a planned failover after five seconds, and does not retry it.
        eventually("the replica is promoted", || {
            replica.try_call(&command.split(' ').collect::<Vec<_>>()).ok();
            within(FAILOVER_TIMEOUT, || is_master(&mut replica))
        });
    }

    /// Returns the locks in a range of slots.
    fn locks_in(&self, slots: &RangeInclusive<u32>) -> Vec<u32> {
        (0..Self::HABITS.keys).filter(|&key| slots.contains(&self.slot(&lock(key)))).collect()
    }
}

impl Deployment for Cluster {
    const HABITS: Habits =
        Habits { keys: 6, ttl_ms: 6_000, max_hold_ms: 7_000, locks_pairs: false, ..super::HABITS };

    fn hosts(&mut self) -> &mut Hosts {
        &mut self.hosts
    }

    fn fail(&mut self, campaign: &mut Campaign, _: &Clients) {
        let mut shards = self.shards();
        shards.retain(|(slots, _)| !self.locks_in(slots).is_empty());
        let (slots, master) = &shards[campaign.random.usize(..shards.len())];
        let mut replicas = self.replicas_of(*master);
        self.hosts.choose_lag(&replicas, campaign);
        campaign.random.shuffle(&mut replicas);
        let [successor, other] = replicas[..] else { panic!("a double fault needs two replicas") };
        let fault = self.hosts.strike(*master, other, self.locks_in(slots), campaign);
        let command = match fault {
            Fault::Planned => "CLUSTER FAILOVER",
            Fault::FalseAlarm if campaign.random.bool() => "CLUSTER FAILOVER FORCE",
            Fault::FalseAlarm => "CLUSTER FAILOVER TAKEOVER",
            _ => "",
        };
        if command.is_empty() {
            let mut clients = [successor, other].map(|host| self.hosts.servers[host].client());
            let is_promoted = |client: &mut Client| is_master(client).is_some();
            eventually("a replica is promoted", || {
                clients.iter_mut().any(is_promoted).then_some(())
            });
        } else {
            self.promote(successor, command);
        }
        // Sometimes, the old master returns before the other replica follows the new one.
        pass_outage(campaign);
        self.hosts.heal();
        self.restart_stuck();
        self.await_health();
    }

    fn aim(&mut self) -> Target {
        self.await_health();
        let master = self.master_of(&lock(KEY));
        let replicas = self.replicas_of(master);
        let successor = replicas[0];
        for &other in &replicas[1..] {
            self.hosts.order(other, "CONFIG SET cluster-replica-no-failover yes");
        }
        let mut target = self.hosts.aim(master, &replicas);
        self.hosts.order(successor, "CLUSTER FAILOVER TAKEOVER");
        self.hosts.contest(&mut target, successor);
        target
    }
}

#[test]
fn with_confirmed_grants_no_cluster_failover_gives_a_lock_to_two_clients() {
    let campaign = Campaign::start(1);
    expect_one_holder(Cluster::start(Setup::WithAof, 2, &[MAX_TTL]), campaign, &Rule::OF_FAILOVERS);
}
