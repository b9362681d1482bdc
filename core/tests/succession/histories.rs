//! Random failovers. Server 1 is promoted, and the master has not dropped it before the failure.

use super::Rule;
use super::clients::{Clients, Fault};
use super::group::{Group, TICK_MS};
use super::witnesses::Observers;
use crate::support::{for_each_seed, variable};
use fastrand::Rng;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Crash,
    Stall,
    Partition,
    /// The master crashes, and returns on the small side of a partition.
    RestartInPartition,
    /// The replica is promoted while the master is well, as by SENTINEL FAILOVER.
    Forced,
    /// The master becomes a replica right after the promotion, without a pause of its writes.
    Hasty,
    /// All replicas exit, and return when the master has been cut off.
    ReturnInPartition,
}

const FAILURES: [Failure; 7] = [
    Failure::Crash,
    Failure::Stall,
    Failure::Partition,
    Failure::RestartInPartition,
    Failure::Forced,
    Failure::Hasty,
    Failure::ReturnInPartition,
];

struct History {
    random: Rng,
    group: Group,
    clients: Clients,
}

impl History {
    fn new(seed: u64, without: Option<Rule>) -> Self {
        let mut random = Rng::with_seed(seed);
        let observers = match random.u32(..8) {
            0 => Observers::cluster(5_000),
            1 => Observers::cluster(15_000),
            2 => Observers::sentinels(5),
            _ => Observers::sentinels(3),
        };
        let mut group = Group::new(random.usize(1..=2), observers, without);
        for node in &mut group.nodes {
            node.delay_ms = random.u64(..600);
        }
        Self { clients: Clients::new(random.fork()), random, group }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.group.tick();
            self.clients.act(&mut self.group);
        }
    }

    fn pass_up_to(&mut self, ms: u64) {
        let ms = self.random.u64(..=ms);
        self.pass(ms);
    }

    /// Lets something harmless happen, and the group recover.
    fn disturb(&mut self) {
        let replica = self.random.usize(1..self.group.nodes.len());
        match self.random.u32(..5) {
            0 => self.group.observers.disconnect(0),
            1 => {
                self.group.nodes[0].is_frozen = true;
                self.pass_up_to(8_000);
                self.group.nodes[0].is_frozen = false;
            }
            kind @ (2 | 3) => {
                if kind == 2 {
                    self.group.exit(replica)
                } else {
                    self.group.crash(replica)
                }
                self.pass_up_to(10_000);
                self.group.start(replica, false);
                self.group.follow(replica, 0);
            }
            _ => {}
        }
        self.pass(6_000);
    }

    /// Cuts the master off, with a minority of the sentinels, and perhaps its second replica.
    fn cut(&mut self) {
        let Group { nodes, observers, .. } = &mut self.group;
        nodes[0].is_cut_off = true;
        if let Some(second) = nodes.get_mut(2) {
            second.is_cut_off = self.random.bool();
        }
        let minority = self.random.usize(..=(observers.all.len() - 1) / 2);
        observers.all[..minority].iter_mut().for_each(|it| it.is_cut_off = true);
    }

    fn heal(&mut self) {
        for node in &mut self.group.nodes {
            node.is_cut_off = false;
            node.is_frozen = false;
        }
        self.group.observers.all.iter_mut().for_each(|it| it.is_cut_off = false);
    }

    /// Promotes the replica when the witnesses have given up on the master, or by force before that.
    fn fail_over(&mut self) {
        let timeout = self.group.observers.node_timeout.filter(|_| self.random.bool());
        self.pass(timeout.map_or(0, |it| it.get()));
        self.pass_up_to(4_000);
        self.group.promote(1, timeout.is_some());
    }

    fn fail(&mut self, failure: Failure) {
        match failure {
            Failure::Crash => {
                self.group.crash(0);
                self.fail_over();
            }
            Failure::Stall => {
                self.group.nodes[0].is_frozen = true;
                self.fail_over();
            }
            Failure::Partition => {
                self.cut();
                self.fail_over();
            }
            Failure::RestartInPartition => {
                self.cut();
                self.group.crash(0);
                self.fail_over();
                self.pass_up_to(40_000);
                self.group.start(0, true);
            }
            Failure::Forced => self.group.promote(1, false),
            Failure::Hasty => {
                self.group.promote(1, false);
                self.group.follow(0, 1);
            }
            Failure::ReturnInPartition => {
                let replicas = 1..self.group.nodes.len();
                replicas.clone().for_each(|replica| self.group.exit(replica));
                self.pass_up_to(5_000);
                self.cut();
                replicas.for_each(|replica| self.group.start(replica, false));
                self.fail_over();
            }
        }
    }

    fn run(mut self) -> Option<Fault> {
        let failure = self.random.choice(FAILURES).expect("there are failures");
        // A replica that has left lacks the later commits and long leases.
        self.clients.has_long_work = !matches!(failure, Failure::ReturnInPartition);
        for _ in 0..100 {
            self.group.tick();
        }
        self.disturb();
        self.disturb();
        self.fail(failure);
        self.pass_up_to(70_000);
        self.heal();
        self.pass(50_000);
        self.clients.check_commits(&self.group, 1);
        if variable("SEED").is_some() {
            println!("{failure:?}, {:?}", self.group.observers.node_timeout);
        }
        let quarantine = self.group.nodes[1].server.engine.quarantine(self.group.now());
        assert!(
            self.group.without.is_some() || quarantine.is_none(),
            "{failure:?}: {quarantine:?}"
        );
        self.clients.fault
    }
}

fn check_histories(test: &str, seeds: std::ops::Range<u64>) {
    for_each_seed(test, seeds, |seed| {
        let fault = History::new(seed, None).run();
        assert!(fault.is_none(), "{fault:?}");
    });
}

#[test]
fn a_failover_gives_no_second_holder_and_loses_no_commit() {
    check_histories("succession::histories::a_failover", 0..150);
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn many_failovers_give_no_second_holder_and_lose_no_commit() {
    check_histories("--ignored succession::histories::many", 150..2_000);
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn each_rule_is_needed() {
    use Rule::*;
    for rule in
        [Pause, Renewal, Confirmation, Evidence, OldConnection, Drop, Offset, Restart, Goodbye]
    {
        let found = (0..2_000).find_map(|seed| Some((seed, History::new(seed, Some(rule)).run()?)));
        println!("without {rule:?}: {found:?}");
        assert!(found.is_some(), "no history needs the rule {rule:?}");
    }
}
