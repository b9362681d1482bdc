//! One master and two replicas. A script promotes a replica, at a good or at a bad time.

use super::{
    Deployment, Fault, HABITS, Hosts, Setup, expect_one_holder, expect_two_holders, pass_outage,
};
use crate::campaign::Campaign;
use crate::clients::Clients;
use crate::history::Rule;
use crate::support::{eventually, pass};

const HOSTS: usize = 3;

/// A step of a random sequence of commands and faults. The numbers are those of the hosts.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Ends the cuts, promotes a server, and makes the others follow it.
    Lead(usize),
    Promote(usize),
    Follow(usize, usize),
    /// Shuts a server down cleanly, and starts it again.
    Restart(usize),
    Crash(usize),
    LoseDisk(usize),
    Freeze(usize),
    Thaw(usize),
    Cut(usize, usize),
    HealLinks,
}

struct Trio {
    hosts: Hosts,
    master: usize,
}

impl Trio {
    fn start(setup: Setup) -> Self {
        let trio = Self { hosts: Hosts::start(HOSTS, setup, &[]), master: 0 };
        trio.follow(1, 0);
        trio.follow(2, 0);
        trio.await_links();
        trio
    }

    fn follow(&self, replica: usize, master: usize) {
        let port = self.hosts.gates[master].port;
        self.hosts.order(replica, &format!("REPLICAOF 127.0.0.1 {port}"));
    }

    fn promote(&mut self, host: usize) {
        self.master = host;
        self.hosts.order(host, "REPLICAOF NO ONE");
    }

    fn replicas(&self) -> [usize; 2] {
        [(self.master + 1) % HOSTS, (self.master + 2) % HOSTS]
    }

    fn await_links(&self) {
        eventually("both replicas are online", || {
            self.hosts.has_replicas(self.master, 2).then_some(())
        });
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Lead(host) => {
                self.hosts.network.heal();
                self.promote(host);
                self.replicas().into_iter().for_each(|replica| self.follow(replica, host));
            }
            Step::Promote(host) => self.promote(host),
            Step::Follow(replica, master) => self.follow(replica, master),
            Step::Restart(host) => {
                self.hosts.stop(host);
                self.hosts.heal_server(host);
            }
            Step::Crash(host) | Step::LoseDisk(host) => {
                self.hosts.kill(host, matches!(step, Step::Crash(_)));
                self.hosts.heal_server(host);
            }
            Step::Freeze(host) => self.hosts.freeze(host),
            Step::Thaw(host) => self.hosts.heal_server(host),
            Step::Cut(from, to) => self.hosts.network.set_cut((from, to), true),
            Step::HealLinks => self.hosts.network.heal(),
        }
    }

    fn cause_chaos(&mut self, campaign: &mut Campaign) {
        // A server starts in the role that it had at its latest CONFIG REWRITE.
        self.hosts.order(campaign.random.usize(..HOSTS), "CONFIG REWRITE");
        // Most rules matter only if one of the replicas has missed some grants.
        let replica = self.replicas()[campaign.random.usize(..2)];
        let mut steps = vec![Step::Cut(self.master, replica)];
        for _ in 0..campaign.random.u8(2..9) {
            let step = campaign.choose(&steps);
            self.take(step);
            let max_ms = [5, 50, 300, 1_500][campaign.random.usize(..4)];
            pass(campaign.up_to(max_ms));
            let one = campaign.random.usize(..HOSTS);
            let other = (one + campaign.random.usize(1..HOSTS)) % HOSTS;
            steps = vec![
                Step::Lead(one),
                Step::Lead(one),
                Step::Lead(one),
                Step::Promote(one),
                Step::Follow(one, other),
                Step::Follow(one, other),
                Step::Restart(one),
                Step::Restart(one),
                Step::Crash(one),
                Step::Crash(one),
                Step::LoseDisk(one),
                Step::Freeze(one),
                Step::Thaw(one),
                Step::Cut(one, other),
                Step::HealLinks,
            ];
        }
    }

    /// Injects a fault into the master, and replaces it.
    fn fail_over(&mut self, campaign: &mut Campaign) {
        let old = self.master;
        let mut replicas = self.replicas();
        campaign.random.shuffle(&mut replicas);
        let [successor, other] = replicas;
        let fault = self.hosts.strike(old, other, (0..HABITS.keys).collect(), campaign);
        if let Fault::Planned = fault {
            let port = self.hosts.gates[successor].port;
            self.hosts.order(old, &format!("FAILOVER TO 127.0.0.1 {port} TIMEOUT 10000"));
            let mut client = self.hosts.servers[successor].client();
            eventually("it is master", || (client.info("role") == "master").then_some(()));
            self.master = successor;
        } else {
            self.promote(successor);
        }
        self.follow(other, successor);
        // Sometimes, the old master returns after its leases have expired.
        pass_outage(campaign);
    }

    /// Ends all faults, and makes the other servers follow the master.
    fn repair(&mut self, campaign: &mut Campaign) {
        self.hosts.heal();
        for replica in self.replicas() {
            pass(campaign.up_to(300));
            self.follow(replica, self.master);
        }
        self.await_links();
    }
}

/// Replaces a failed master with a replica.
struct Failovers(Trio);

impl Deployment for Failovers {
    fn hosts(&mut self) -> &mut Hosts {
        &mut self.0.hosts
    }

    fn fail(&mut self, campaign: &mut Campaign, _: &Clients) {
        self.0.fail_over(campaign);
        self.0.repair(campaign);
    }
}

/// Makes any server the master, even one that has lost its data.
struct Chaos(Trio);

impl Deployment for Chaos {
    fn hosts(&mut self) -> &mut Hosts {
        &mut self.0.hosts
    }

    fn fail(&mut self, campaign: &mut Campaign, _: &Clients) {
        self.0.cause_chaos(campaign);
        self.0.hosts.heal();
        self.0.promote(campaign.random.usize(..HOSTS));
        self.0.repair(campaign);
    }
}

#[test]
fn with_confirmed_grants_no_failover_gives_a_lock_to_two_clients() {
    let campaign = Campaign::start(4);
    expect_one_holder(Failovers(Trio::start(Setup::WithAof)), campaign, &Rule::OF_FAILOVERS);
}

#[test]
fn with_confirmed_grants_no_chaos_gives_a_lock_to_two_clients() {
    let campaign = Campaign::start(3);
    expect_one_holder(Chaos(Trio::start(Setup::WithAof)), campaign, &[Rule::OneHolder]);
}

#[test]
fn without_an_aof_no_chaos_gives_a_lock_to_two_clients() {
    let campaign = Campaign::start(3);
    expect_one_holder(Chaos(Trio::start(Setup::WithoutAof)), campaign, &[Rule::OneHolder]);
}

#[test]
fn in_mixed_versions_no_chaos_gives_a_lock_to_two_clients() {
    let campaign = Campaign::start(3);
    expect_one_holder(Chaos(Trio::start(Setup::MixedVersions)), campaign, &[Rule::OneHolder]);
}

#[test]
fn without_confirmed_grants_chaos_gives_a_lock_to_two_clients() {
    expect_two_holders(Chaos(Trio::start(Setup::Control)), Campaign::start(8));
}

#[test]
fn without_confirmed_grants_a_failover_gives_a_lock_to_two_clients() {
    expect_two_holders(Failovers(Trio::start(Setup::Control)), Campaign::start(6));
}
