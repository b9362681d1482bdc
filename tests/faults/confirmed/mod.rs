//! Failovers with `redislock.confirm-grants`: no lock ever has two holders, and a new master soon
//! grants locks. The campaigns also count the keys that stay blocked, and the holders that lose their
//! locks. The campaigns of the default mode, in `defaults.rs`, use the same servers and faults.

mod breaks;
pub mod cluster;
mod coupons;
pub mod events;
mod everyday;
pub mod hosts;
mod load;
mod network;
mod script;
pub mod sentinel;

use crate::campaign::Campaign;
use crate::clients::{Clients, Habits, USUAL};
use crate::history::Rule;
use crate::support::grant::Grant;
use crate::support::load::{Harm, Load};
use crate::support::{Server, pass};
use crate::target::Target;
use hosts::{Fault, Hosts, Setup, Spare};

/// Many clients still hold a lock when a server fails.
pub const HABITS: Habits =
    Habits { ttl_ms: 1_000, max_hold_ms: 1_200, long_holds: 3, has_sessions: true, ..USUAL };

/// Waits for up to three seconds before the faults end. In long campaigns, sometimes waits longer.
fn pass_outage(campaign: &mut Campaign) {
    let is_long = campaign.trial() > 8 && campaign.random.u8(..20) == 0;
    let max_ms = if is_long { 30_000 } else { 3_000 };
    pass(campaign.up_to(max_ms));
}

/// Servers that replace a failed master.
pub trait Deployment {
    const HABITS: Habits = HABITS;

    fn hosts(&mut self) -> &mut Hosts;

    /// Injects faults, then repairs everything.
    fn fail(&mut self, campaign: &mut Campaign, clients: &Clients);

    /// Promotes a replica that has missed a grant. Repairs nothing, so the campaign must end.
    fn aim(&mut self) -> Target;

    /// Returns whether the latest faults must neither block a key nor make a holder lose its lock.
    fn must_be_harmless(&self) -> bool {
        false
    }
}

/// Returns the grants that the clients received while servers failed.
fn run<D: Deployment>(deployment: &mut D, campaign: &mut Campaign) -> Vec<Grant> {
    let hosts = deployment.hosts();
    let habits = Habits { trusts_replies: hosts.setup.confirms_grants(), ..D::HABITS };
    let max_ttl = hosts.max_ttl;
    let has_load = hosts.setup.has_load();
    let servers: Vec<u16> = hosts.servers.iter().map(Server::port).collect();
    let front = network::Front::open(&hosts.network, servers.clone());
    let clients =
        Clients::start(&[&servers[..], &[front.port]].concat(), habits, campaign.random.u64(..));
    clients.await_grants();
    let mut grants = Vec::new();
    let mut total = Harm::default();
    while campaign.next_trial() {
        let plan = load::plan(&servers, max_ttl, campaign);
        let load = has_load.then(|| Load::start(plan, &mut campaign.random));
        pass(campaign.up_to(300));
        deployment.fail(campaign, &clients);
        clients.await_grants();
        let harm = load.map(|load| load.finish(&mut grants)).unwrap_or_default();
        if deployment.must_be_harmless() {
            assert_eq!(harm, Harm::default(), "an ordinary event has done harm");
        }
        total += harm;
    }
    grants.extend(clients.stop());
    let hosts = deployment.hosts();
    hosts.servers.iter_mut().for_each(Server::assert_healthy);
    hosts.print_pauses(&grants);
    let two_holders = Rule::OneHolder.violations(&grants).len();
    println!("{}: {two_holders} locks with two holders, {total}", campaign.name());
    grants
}

pub fn expect_one_holder(
    mut deployment: impl Deployment,
    mut campaign: Campaign,
    promised: &[Rule],
) {
    let grants = run(&mut deployment, &mut campaign);
    campaign.check(&grants, promised);
    deployment.aim().assert_one_holder();
}

/// Shows that the aimed fault gives a lock to two clients with the opt-out.
pub fn expect_two_holders(mut deployment: impl Deployment, mut campaign: Campaign) {
    let grants = run(&mut deployment, &mut campaign);
    campaign.check(&grants, &[Rule::UniqueTokens]);
    deployment.aim().assert_two_holders();
}
