//! Events of everyday operation, one after the other, with three servers and three sentinels. None
//! of them may give a lock to two clients, or make clients wait for `redislock.max-ttl-ms`.

use super::sentinel::Watched;
use super::{Deployment, Fault, Hosts, Setup, expect_one_holder, expect_two_holders};
use crate::campaign::Campaign;
use crate::clients::{Clients, Habits};
use crate::history::Rule;
use crate::support::{Stream, eventually};

/// Far longer than the test waits for a grant, so a server that waits for this time fails the test.
const LONG: [&str; 1] = ["redislock.max-ttl-ms 3600000"];

/// The released module waits for the longest lease after most events.
const SHORT: [&str; 1] = ["redislock.max-ttl-ms 3000"];

#[derive(Clone, Copy, Debug)]
enum Event {
    MasterCrash,
    ReplicaRestart,
    PlannedFailover,
    MasterRestart,
    MasterKilledRestart,
    /// The master is killed, and starts again at once without its files.
    MasterEmptyRestart,
    /// The steps of an upgrade.
    RollingRestart,
    /// Both replicas restart, then the master stops.
    RollingNoFailover,
    /// Each replica is killed and returns, then the master crashes.
    CrashAfterCrashes,
    /// A planned failover without CLIENT PAUSE.
    SentinelFailover,
    /// The master freezes until a replica is promoted.
    FalseAlarm,
    AllRestart,
    /// A tool fetches three snapshots from the master.
    BackupSnapshots,
    /// A tool follows the master, and reports no offsets.
    BackupStream,
    /// A tool fetches a snapshot from each replica before a planned failover.
    BackupThenFailover,
    /// One replica is down, and the other one restarts.
    RestartOneDown,
    /// A replica is killed, and returns without its files.
    ReplacedReplica,
}

const EVENTS: [Event; 17] = {
    use Event::*;
    [
        MasterEmptyRestart,
        SentinelFailover,
        FalseAlarm,
        MasterCrash,
        ReplicaRestart,
        PlannedFailover,
        MasterKilledRestart,
        RollingRestart,
        BackupSnapshots,
        MasterRestart,
        RollingNoFailover,
        CrashAfterCrashes,
        AllRestart,
        BackupStream,
        BackupThenFailover,
        RestartOneDown,
        ReplacedReplica,
    ]
};

struct Everyday {
    group: Watched,
    /// The index of the next event. The tests begin at different ones, so that a short run has all.
    next: usize,
}

impl Everyday {
    fn start(setup: Setup, next: usize) -> Self {
        let settings = if setup == Setup::MixedVersions { SHORT } else { LONG };
        Self { group: Watched::start(setup, &settings), next }
    }

    /// Waits until the group has got over the latest fault, because two faults at once may cost the
    /// longest lease. Returns the master.
    fn settle(&self) -> usize {
        let hosts = &self.group.hosts;
        if hosts.setup != Setup::Control {
            eventually("no server has a gap", || {
                (!(0..3).any(|it| hosts.has_gap(it))).then_some(())
            });
        }
        eventually("both replicas have loaded their data", || {
            let master = self.group.await_health();
            let info = |host: usize| hosts.servers[host].client().text("INFO replication");
            let is_linked = |host| host == master || info(host).contains("master_link_status:up");
            (0..3).all(is_linked).then_some(master)
        })
    }

    /// Ends a server, and starts it again at once.
    fn restart(&mut self, host: usize, fault: Fault) {
        self.group.hosts.inject(fault, host);
        self.group.hosts.heal_server(host);
    }

    fn restart_replicas(&mut self, fault: Fault) -> usize {
        let master = self.settle();
        for replica in [(master + 1) % 3, (master + 2) % 3] {
            self.restart(replica, fault);
            self.settle();
        }
        self.settle()
    }

    fn fail_over(&mut self, master: usize, fault: Fault, campaign: &mut Campaign) {
        self.group.hosts.inject(fault, master);
        self.group.replace(master, fault, campaign);
    }

    /// Fetches a snapshot as a backup tool does. The tool follows the server until it is dropped.
    fn back_up(&self, host: usize) -> Stream {
        Stream::of(self.group.hosts.servers[host].port())
    }
}

impl Deployment for Everyday {
    /// Leases last longer than a failover by Sentinel.
    const HABITS: Habits = Habits { ttl_ms: 3_000, max_hold_ms: 2_000, ..super::HABITS };

    fn hosts(&mut self) -> &mut Hosts {
        &mut self.group.hosts
    }

    fn fail(&mut self, campaign: &mut Campaign, clients: &Clients) {
        let master = self.settle();
        let mut replicas = [(master + 1) % 3, (master + 2) % 3];
        campaign.random.shuffle(&mut replicas);
        let event = EVENTS[self.next % EVENTS.len()];
        self.next += 1;
        campaign.record(event);
        let mut tool = None;
        match event {
            Event::MasterCrash => self.fail_over(master, Fault::Dies, campaign),
            Event::PlannedFailover => self.fail_over(master, Fault::Planned, campaign),
            Event::SentinelFailover => self.fail_over(master, Fault::FalseAlarm, campaign),
            Event::MasterRestart => self.restart(master, Fault::Stops),
            Event::MasterKilledRestart => self.restart(master, Fault::Dies),
            Event::MasterEmptyRestart => self.restart(master, Fault::LosesItsDisk),
            Event::ReplicaRestart => self.restart(replicas[0], Fault::Stops),
            Event::ReplacedReplica => self.restart(replicas[0], Fault::LosesItsDisk),
            Event::RollingRestart => {
                let master = self.restart_replicas(Fault::Stops);
                self.fail_over(master, Fault::Planned, campaign);
                self.restart(master, Fault::Stops);
            }
            Event::RollingNoFailover => {
                let master = self.restart_replicas(Fault::Stops);
                self.fail_over(master, Fault::Stops, campaign);
            }
            Event::CrashAfterCrashes => {
                let master = self.restart_replicas(Fault::Dies);
                self.fail_over(master, Fault::Dies, campaign);
            }
            Event::FalseAlarm => {
                self.fail_over(master, Fault::Freezes, campaign);
                self.hosts().heal();
            }
            Event::AllRestart => {
                (0..3).for_each(|host| self.hosts().stop(host));
                self.hosts().heal();
            }
            Event::BackupSnapshots => (0..3).for_each(|_| drop(self.back_up(master))),
            Event::BackupStream => tool = Some(self.back_up(master)),
            Event::BackupThenFailover => {
                replicas.into_iter().for_each(|replica| drop(self.back_up(replica)));
                self.fail_over(self.settle(), Fault::Planned, campaign);
            }
            Event::RestartOneDown => {
                self.hosts().inject(Fault::Dies, replicas[1]);
                self.restart(replicas[0], Fault::Stops);
            }
        }
        // The released module takes a tool for a third replica, and grants nothing meanwhile.
        tool.take_if(|_| self.group.hosts.setup == Setup::MixedVersions);
        // Grants must return while a dead server is still away, and while the tool still follows.
        clients.await_grants();
        drop(tool);
        self.hosts().heal();
    }
}

#[test]
fn with_an_aof_no_everyday_event_stops_the_locks_or_gives_one_to_two_clients() {
    let campaign = Campaign::start(9);
    expect_one_holder(Everyday::start(Setup::WithAof, 0), campaign, &Rule::OF_FAILOVERS);
}

#[test]
fn without_an_aof_no_everyday_event_stops_the_locks_or_gives_one_to_two_clients() {
    let campaign = Campaign::start(8);
    expect_one_holder(Everyday::start(Setup::WithoutAof, 9), campaign, &Rule::OF_FAILOVERS);
}

#[test]
fn in_mixed_versions_no_everyday_event_gives_a_lock_to_two_clients() {
    let campaign = Campaign::start(3);
    expect_one_holder(Everyday::start(Setup::MixedVersions, 0), campaign, &[Rule::OneHolder]);
}

#[test]
fn without_confirmed_grants_everyday_events_give_a_lock_to_two_clients() {
    expect_two_holders(Everyday::start(Setup::Control, 0), Campaign::start(3));
}
