//! One master, its replicas and three sentinels, which promote a replica if the master fails.

use super::network::is_master;
use super::{Deployment, Fault, HABITS, Hosts, Setup, expect_one_holder, pass_outage};
use crate::campaign::Campaign;
use crate::clients::Clients;
use crate::history::Rule;
use crate::support::config::binary;
use crate::support::eventually::within;
use crate::support::sentinel::{MASTER, fact_of, fail_over_as_planned, master_of};
use crate::support::{Client, Config, Proxy, Sentinel, eventually, until};
use crate::target::Target;
use std::collections::HashMap;
use std::time::Duration;

const SENTINELS: usize = 3;

/// How long a failover may take before the test sends SENTINEL FAILOVER again.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Sentinel `n` runs on host `n`, next to server `n` if there is one.
pub struct Watched {
    pub hosts: Hosts,
    sentinels: Vec<Sentinel>,
    _gates: Vec<Proxy>,
}

impl Watched {
    pub fn start(setup: Setup, replicas: usize, settings: &[&str]) -> Self {
        let hosts = Hosts::start(1 + replicas, setup, settings);
        let master = hosts.gates[0].port();
        for replica in 1..=replicas {
            hosts.follow(replica, 0);
            hosts.order(replica, "CONFIG REWRITE");
        }
        let gates = Vec::from_iter((0..SENTINELS).map(|host| hosts.network.open_gate(host)));
        let start = |host: usize| {
            let gate = &gates[host];
            let settings = [
                super::network::source(host),
                format!("sentinel announce-ip 127.0.0.1\nsentinel announce-port {}", gate.port()),
                format!("sentinel down-after-milliseconds {MASTER} 1500"),
                format!("sentinel failover-timeout {MASTER} 4000"),
                format!("sentinel parallel-syncs {MASTER} 2"),
            ];
            let settings = settings.each_ref().map(String::as_str);
            let sentinel = Sentinel::start(&Config::new(&binary()).with(&settings), master, 2);
            gate.lead_to(sentinel.port());
            // An old master soon becomes a replica. In a failover, sentinels ask for INFO once a second
            // anyway.
            sentinel.client().say("SENTINEL DEBUG PUBLISH-PERIOD 500 INFO-PERIOD 1000");
            sentinel
        };
        let sentinels = (0..SENTINELS).map(start).collect();
        let watched = Self { hosts, sentinels, _gates: gates };
        watched.await_health();
        watched
    }

    pub fn replicas_of(&self, master: usize) -> Vec<usize> {
        let count = self.hosts.servers.len();
        (1..count).map(|step| (master + step) % count).collect()
    }

    /// Returns the master, if all sentinels agree.
    fn master(&self) -> Option<usize> {
        let known = self.sentinels.iter().map(|sentinel| master_of(&mut sentinel.client()));
        let ports: Vec<u16> = known.collect::<Option<_>>()?;
        let is_agreed = ports.iter().all(|port| *port == ports[0]);
        self.hosts.gates.iter().position(|gate| is_agreed && gate.port() == ports[0])
    }

    /// Waits until the sentinels can replace the master, and returns it.
    pub fn await_health(&self) -> usize {
        let replicas = self.hosts.servers.len() - 1;
        let knows_all = |sentinel: &Sentinel| {
            let facts = [("flags", "master"), ("num-other-sentinels", "2")];
            let mut client = sentinel.client();
            // A sentinel also counts each tool that it has ever seen following the master.
            fact_of(&mut client, "num-slaves")?
                .parse()
                .ok()
                .filter(|it: &usize| *it >= replicas)?;
            let mut is_known = |(name, value)| fact_of(&mut client, name).as_deref() == Some(value);
            facts.into_iter().all(&mut is_known).then_some(())
        };
        eventually("the sentinels are ready", || {
            let master = self.master()?;
            self.sentinels.iter().try_for_each(knows_all)?;
            self.hosts.has_replicas(master, replicas).then_some(master)
        })
    }

    /// Keeps the sentinels from promoting this replica.
    fn rule_out(&self, replica: usize) {
        let port = self.hosts.gates[replica].port().to_string();
        let knows_it = |sentinel: &Sentinel| {
            let reply = sentinel.client().call(&["SENTINEL", "REPLICAS", MASTER]);
            let replicas: Vec<HashMap<String, String>> =
                redis::from_redis_value(reply).expect("a list of maps");
            replicas.iter().any(|it| it["port"] == port && it["slave-priority"] == "0")
        };
        until("the sentinels know the priority", || {
            self.hosts.order(replica, "CONFIG SET replica-priority 0");
            self.sentinels.iter().all(knows_it)
        });
    }

    fn sentinel(&self, campaign: &mut Campaign) -> Client {
        self.sentinels[campaign.random.usize(..SENTINELS)].client()
    }

    /// Replaces the master `old` with `redis-lock failover`. Calls `once_paused` when the program has
    /// stopped the master's writes. An earlier pause would alarm the sentinels during its checks.
    pub fn fail_over_as_planned(&self, old: usize, once_paused: impl FnOnce()) {
        let pauses = || {
            let stats = self.hosts.info(old, "commandstats");
            stats.lines().find(|it| it.starts_with("cmdstat_client|pause:")).map(str::to_owned)
        };
        let before = pauses();
        std::thread::scope(|scope| {
            let program = scope.spawn(|| fail_over_as_planned(&self.sentinels));
            until("the program pauses the master", || program.is_finished() || pauses() != before);
            once_paused();
        });
    }

    /// Waits until a sentinel has replaced the master `old`, which has suffered `fault`.
    pub fn replace(&self, old: usize, fault: Fault, campaign: &mut Campaign) {
        if let Fault::Planned = fault {
            // An operator sends this pause to protect data other than locks.
            self.hosts.order(old, "CLIENT PAUSE 5000 WRITE");
        }
        eventually("a replica is promoted", || {
            if let Fault::FalseAlarm | Fault::Planned = fault {
                // Sentinel aborts a failover if the chosen replica does not reply in time.
                self.sentinel(campaign).try_call(&["SENTINEL", "FAILOVER", MASTER]).ok();
            }
            within(RETRY_AFTER, || {
                let mut known = self.sentinels.iter().map(|it| master_of(&mut it.client()));
                known.any(|port| port != Some(self.hosts.gates[old].port())).then_some(())
            })
        });
    }
}

impl Deployment for Watched {
    fn hosts(&mut self) -> &mut Hosts {
        &mut self.hosts
    }

    fn fail(&mut self, campaign: &mut Campaign, _: &Clients) {
        let old = self.await_health();
        let replicas = self.replicas_of(old);
        self.hosts.choose_lag(&replicas, campaign);
        let replica = campaign.pick(&replicas);
        let locks = (0..HABITS.keys).collect();
        let fault = self.hosts.strike(old, replica, locks, campaign);
        self.replace(old, fault, campaign);
        // Sometimes, the old master returns before the other replica follows the new one.
        pass_outage(campaign);
        self.hosts.heal();
        self.await_health();
    }

    fn aim(&mut self) -> Target {
        let old = self.await_health();
        let replicas = self.replicas_of(old);
        let successor = replicas[0];
        replicas[1..].iter().for_each(|&other| self.rule_out(other));
        let mut target = self.hosts.aim(old, &replicas);
        let port = self.hosts.servers[successor].port();
        until("the successor is promoted", || {
            self.sentinels[successor].client().try_call(&["SENTINEL", "FAILOVER", MASTER]).ok();
            is_master(port).unwrap_or(false)
        });
        self.hosts.contest(&mut target, successor);
        target
    }
}

#[test]
fn with_confirmed_grants_sentinel_gives_no_lock_to_two_clients() {
    let campaign = Campaign::start(1);
    expect_one_holder(Watched::start(Setup::WithAof, 2, &[]), campaign, &Rule::OF_FAILOVERS);
}
