//! Failovers with one master and two replicas. Each test promotes a replica while the old master is
//! dead, paused or still running.

use crate::campaign::Campaign;
use crate::clients::{Clients, USUAL};
use crate::history::Rule;
use crate::support::grant::{Grant, time};
use crate::support::{Client, Config, Group, catch_up, eventually, pass};
use crate::target::{KEY, LONG_TTL, OPT_OUT, QUARANTINE, Target, allow_long_ttl, cut_off};
use redis::{Value, from_redis_value};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    MasterDies,
    MasterStops,
    /// The old master keeps running for a while after the promotion, as in a manual failover with
    /// Sentinel.
    TwoMasters,
    /// The FAILOVER command: the old master pauses writes until the replica has caught up.
    PlannedFailover,
}

struct Failovers {
    group: Group,
    master: usize,
    /// The time of each promotion, and the port of the new master.
    promotions: Vec<(Duration, u16)>,
}

impl Failovers {
    fn start(settings: &[&str]) -> Self {
        let group = Group::start(&Config::for_tests().with(settings), 3);
        let promotions = vec![(time(), group.port(0))];
        Self { group, master: 0, promotions }
    }

    /// Replaces the master with a replica.
    fn fail_over(&mut self, fault: Fault, campaign: &mut Campaign) {
        let old = self.master;
        let mut replicas = [(old + 1) % 3, (old + 2) % 3];
        campaign.random.shuffle(&mut replicas);
        let [successor, other] = replicas;
        let port = self.group.port(successor);
        match fault {
            Fault::MasterDies => self.group.servers[old].kill(),
            Fault::MasterStops => self.group.servers[old].signal("STOP"),
            Fault::TwoMasters | Fault::PlannedFailover => {}
        }
        self.promotions.push((time(), port));
        self.master = successor;
        if fault == Fault::PlannedFailover {
            self.group.hand_over(old, successor);
        } else {
            self.group.promote(successor);
        }
        pass(campaign.up_to(500));
        self.group.follow(other, successor);
        if fault == Fault::MasterDies {
            let setting = format!("replicaof 127.0.0.1 {port}");
            self.group.servers[old].start_once_with(&[&setting]);
        } else {
            if fault == Fault::MasterStops {
                self.group.servers[old].signal("CONT");
            }
            pass(campaign.up_to(1_000));
            self.group.follow(old, successor);
        }
        self.group.wait_for_replicas(successor, 2);
    }

    /// Promotes a replica that has missed a grant.
    fn aim(&self) -> Target {
        let successor = (self.master + 1) % 3;
        let other = (self.master + 2) % 3;
        self.group.servers.iter().for_each(allow_long_ttl);
        cut_off(&mut self.group.client(successor));
        let mut target = Target::acquire(KEY, LONG_TTL, self.group.port(self.master));
        self.group.promote(successor);
        self.group.follow(other, successor);
        target.contest(self.group.port(successor), &[QUARANTINE]);
        target
    }

    /// Removes each grant that an old master made after a replica had been promoted.
    fn remove_grants_of_old_masters(&self, grants: &mut Vec<Grant>) {
        grants.retain(|grant| {
            let masters = self.promotions.iter().rev();
            let (_, port) = masters.clone().find(|it| it.0 <= grant.replied).expect("a master");
            *port == grant.server
        });
    }
}

#[test]
fn with_quarantine_no_failover_gives_a_lock_to_two_clients() {
    use Fault::*;
    let mut campaign = Campaign::start(3);
    let mut failovers = Failovers::start(&[
        "appendonly yes",
        "min-replicas-to-write 1",
        "min-replicas-max-lag 2",
        "redislock.quarantine yes",
        "redislock.max-ttl-ms 400",
        "redislock.replicate-queue yes",
    ]);
    let clients = Clients::start(&failovers.group.ports(), USUAL, campaign.random.u64(..));
    clients.await_grants();
    while campaign.next_trial() {
        pass(campaign.up_to(300));
        let fault = campaign.choose(&[MasterDies, MasterStops, TwoMasters, PlannedFailover]);
        failovers.fail_over(fault, &mut campaign);
        clients.await_grants();
    }
    let grants = clients.stop();
    failovers.group.assert_healthy();
    campaign.check(&grants, &[Rule::UniqueTokens, Rule::RisingTokens, Rule::OneHolder]);
    failovers.aim().assert_one_holder();
}

/// Shows that quarantine is necessary: without it, a failover can give one lock to two clients.
#[test]
fn with_the_opt_out_two_masters_grant_the_same_lock_with_different_tokens() {
    use Fault::*;
    let mut campaign = Campaign::start(8);
    let mut failovers =
        Failovers::start(&["appendonly yes", "redislock.replicate-queue yes", OPT_OUT]);
    let clients = Clients::start(&failovers.group.ports(), USUAL, campaign.random.u64(..));
    while campaign.next_trial() {
        clients.await_grants();
        hold_some_locks(&mut failovers.group.client(failovers.master), campaign.trial());
        let fault = match campaign.trial() {
            1 => campaign.choose(&[TwoMasters]),
            _ => campaign.choose(&[MasterDies, MasterStops, TwoMasters, PlannedFailover]),
        };
        failovers.fail_over(fault, &mut campaign);
    }
    let mut grants = clients.stop();
    assert_same_locks(&failovers);
    failovers.group.assert_healthy();
    campaign.check(&grants, &[Rule::UniqueTokens]);
    failovers.remove_grants_of_old_masters(&mut grants);
    campaign.check(&grants, &[Rule::RisingTokens]);
    failovers.aim().assert_two_holders();
}

fn hold_some_locks(client: &mut Client, trial: u64) {
    for request in ["a one 600000", "b one 600000 SHARED", "b two 600000 SHARED", "c one 1"] {
        let request = format!("LOCK.ACQUIRE held:{trial}:{request}");
        client.try_call(&request.split(' ').collect::<Vec<_>>()).ok();
    }
}

/// Asserts that the replicas have the same holds as their master.
fn assert_same_locks(failovers: &Failovers) {
    let mut master = failovers.group.client(failovers.master);
    for number in 0..3 {
        let mut replica = failovers.group.client(number);
        if number != failovers.master {
            catch_up(&mut master, &mut replica);
        }
        eventually("the replica has the same locks", || {
            (locks(&mut replica) == locks(&mut master)).then_some(())
        });
    }
    assert!(!locks(&mut master).is_empty());
}

/// Returns the owners and tokens of all locks whose keys begin with `held:`.
fn locks(client: &mut Client) -> BTreeMap<String, Vec<(String, i64)>> {
    let lock = |key: String, client: &mut Client| {
        let mut info: BTreeMap<String, Value> =
            from_redis_value(client.call(&["LOCK.INFO", &key])).expect("a map");
        let holds: Vec<BTreeMap<String, Value>> =
            from_redis_value(info.remove("held-by").expect("holds")).expect("a list of maps");
        let owner = |mut hold: BTreeMap<String, Value>| {
            let mut field = |name| hold.remove(name).expect("a field");
            let owner = from_redis_value(field("owner")).expect("text");
            (owner, from_redis_value(field("token")).expect("a number"))
        };
        (key, holds.into_iter().map(owner).collect())
    };
    let keys = client.texts("KEYS held:*");
    keys.into_iter().map(|key| lock(key, client)).collect()
}
