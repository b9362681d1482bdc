//! Failovers in the default mode: Sentinel with one replica and with two, and a cluster of three
//! masters and three replicas. No lock may have two holders, and no commit may be lost. The module's
//! only setting is a short maximum ttl, which shortens the pause of a new master.
//!
//! The campaigns leave out the two exceptions. Nobody promotes a replica by hand, and each event
//! begins when the master counts all its replicas. No server loses its directory either.

use crate::campaign::Campaign;
use crate::clients::{Clients, Habits};
use crate::confirmed::cluster::{Cluster, MAX_TTL};
use crate::confirmed::events::{Event, Scene, Site};
use crate::confirmed::hosts::{Fault, Hosts, Setup};
use crate::confirmed::sentinel::Watched;
use crate::confirmed::{Deployment, HABITS, expect_one_holder, expect_two_holders};
use crate::history::Rule;
use crate::support::eventually;
use crate::support::grant::lock;
use crate::support::ledger::{Audit, Counts, Ledger};
use crate::target::Target;

/// Each campaign begins at another event, so that a short run has the first five.
const EVENTS: [Event; 9] = [
    Event::PlannedFailover,
    Event::KILL,
    Event::CUT_ZONE,
    Event::PlainFailover,
    Event::Failure(Fault::Freezes),
    Event::CUT_ZONE,
    Event::Failure(Fault::IsDeaf),
    Event::Failure(Fault::IsMute),
    Event::Failure(Fault::Stops),
];

const TRIALS: u64 = 3;

struct Defaults<S> {
    site: S,
    /// The index of the next event.
    next: usize,
}

impl<S: Site> Defaults<S> {
    /// Causes an event under the clients of a ledger, and repairs everything.
    fn audit(&mut self, event: Event, campaign: &mut Campaign) -> Audit {
        // In a cluster, the event hits the shard of a lock that the other clients use.
        let key = format!("{{{}}}:ledger:{}", lock(0), campaign.trial());
        let master = self.site.settle(&key);
        let replicas = self.site.replicas(master);
        let hosts = self.site.hosts();
        hosts.choose_lag(&replicas, campaign);
        let port = |hosts: &Hosts, host: usize| hosts.servers[host].port();
        let ports = Vec::from_iter([master].iter().chain(&replicas).map(|&it| port(hosts, it)));
        let ledger = Ledger::start(&ports, &key, hosts.max_ttl);
        ledger.await_entries(&ports);

        // On a busy machine, the new clients can make the master drop a replica.
        let master = self.site.settle(&key);
        let replicas = self.site.replicas(master);
        campaign.record(event);
        self.site.cause(event, Scene { key: &key, master, campaign }, || ());
        let hosts = self.site.hosts();
        let is_master = |host: &usize| hosts.info(*host, "replication").contains("role:master");
        let successor = eventually("a promotion", || replicas.iter().copied().find(is_master));
        // The fault outlasts the pause, so that both masters could serve clients.
        ledger.await_entries(&[port(hosts, successor)]);
        hosts.heal();

        let master = self.site.settle(&key);
        let audit = ledger.audit(&mut self.site.hosts().servers[master].client());
        println!("{}: {event:?}: {audit}", campaign.name());
        audit
    }
}

impl<S: Site> Deployment for Defaults<S> {
    const HABITS: Habits =
        Habits { clients: 2, keys: 2, locks_pairs: S::HABITS.locks_pairs, ..HABITS };

    fn hosts(&mut self) -> &mut Hosts {
        self.site.hosts()
    }

    fn fail(&mut self, campaign: &mut Campaign, _: &Clients) {
        if let Setup::Control = self.hosts().setup {
            let Audit { lost, .. } = self.audit(Event::CUT_ZONE, campaign);
            assert!(lost.least() > 0, "the fault proves nothing");
        } else {
            let event = EVENTS[self.next % EVENTS.len()];
            self.next += 1;
            let promotions = self.hosts().promotions();
            let Audit { lost, .. } = self.audit(event, campaign);
            // A busy machine can add a failover, even to a replica that the master has dropped.
            if self.hosts().promotions() > promotions + event.promotions() {
                println!("  a false alarm has added a failover to {event:?}");
                self.hosts().print_roles();
                assert_eq!(lost.usual_leases, 0, "second holders in {event:?}");
            } else {
                assert_eq!(lost, Counts::default(), "lost in {event:?}");
            }
        }
    }

    fn aim(&mut self) -> Target {
        self.site.aim()
    }
}

fn expect_no_loss(site: impl Site, first_event: usize) {
    let defaults = Defaults { site, next: first_event };
    expect_one_holder(defaults, Campaign::start(TRIALS), &Rule::OF_FAILOVERS);
}

/// A control: shows that a cut zone gives second holders of usual and of long leases, and loses
/// commits and guarded writes. It is also the control of the aimed fault with confirmed grants.
fn expect_each_loss(site: impl Site) {
    expect_two_holders(Defaults { site, next: 0 }, Campaign::start(1));
}

#[test]
fn by_default_sentinel_with_one_replica_keeps_one_holder_and_each_commit() {
    expect_no_loss(Watched::start(Setup::Default, 1, &[]), 0);
}

#[test]
fn by_default_sentinel_with_two_replicas_keeps_one_holder_and_each_commit() {
    expect_no_loss(Watched::start(Setup::Default, 2, &[]), 2);
}

#[test]
fn by_default_a_cluster_keeps_one_holder_and_each_commit() {
    expect_no_loss(Cluster::start(Setup::Default, 1, &[MAX_TTL]), 0);
}

#[test]
fn with_the_opt_out_sentinel_with_one_replica_gives_second_holders_and_loses_commits() {
    expect_each_loss(Watched::start(Setup::Control, 1, &[]));
}

#[test]
fn with_the_opt_out_sentinel_with_two_replicas_gives_second_holders_and_loses_commits() {
    expect_each_loss(Watched::start(Setup::Control, 2, &[]));
}

#[test]
fn with_the_opt_out_a_cluster_gives_second_holders_and_loses_commits() {
    // The old master stops before the election, and its last leases must outlast even a slow one.
    expect_each_loss(Cluster::start(Setup::Control, 1, &["redislock.max-ttl-ms 30000"]));
}
