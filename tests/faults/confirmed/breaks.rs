//! A server loses locks without the consent of their holders, and then follows a new master. Its
//! copy must not count as the newest, so the holders keep their locks.
//!
//! A long holder that still uses the broken server hears that it has lost its lock. So the campaign
//! allows lost holders, but the new master must not give their locks to the rival.

use super::network::Link;
use super::script::Trio;
use super::{Deployment, Hosts, Setup, expect_one_holder};
use crate::campaign::Campaign;
use crate::clients::Clients;
use crate::history::Rule;
use crate::support::grant::lock;
use crate::support::until;
use crate::target::{KEY, LONG_MAX_TTL, LONG_TTL, Target};

#[derive(Clone, Copy, Debug)]
enum Break {
    FlushDeposedMaster,
    DeleteOnDeposedMaster,
    /// The steps of CLUSTER RESET: a replica becomes a master, and drops its data.
    ResetReplica,
}

const BREAKS: [Break; 3] =
    [Break::FlushDeposedMaster, Break::DeleteOnDeposedMaster, Break::ResetReplica];

/// Why the server with the intact copy does not follow the new master at first.
#[derive(Clone, Copy, Debug)]
enum Absence {
    ThirdIsDown,
    ThirdIsLate,
}

struct Breaks(Trio);

impl Deployment for Breaks {
    fn hosts(&mut self) -> &mut Hosts {
        &mut self.0.hosts
    }

    fn fail(&mut self, campaign: &mut Campaign, _: &Clients) {
        let trio = &mut self.0;
        trio.hosts.await_all_clear(&trio.members);
        let old = trio.master;
        let mut replicas = trio.replicas();
        campaign.random.shuffle(&mut replicas);
        let [successor, other] = replicas;

        // The successor misses a grant, so the other two copies are newer than its own.
        trio.hosts.network.cut(Link { from: old, to: successor });
        let key = KEY - campaign.trial() as u32;
        let mut target = Target::acquire(key, LONG_TTL, trio.hosts.servers[old].port());
        trio.promote(successor);
        trio.hosts.network.heal();

        let kind = BREAKS[campaign.trial() as usize % BREAKS.len()];
        campaign.record(kind);
        let (broken, third) = match kind {
            Break::FlushDeposedMaster | Break::DeleteOnDeposedMaster => (old, other),
            Break::ResetReplica => (other, old),
        };
        match campaign.choose(&[Absence::ThirdIsDown, Absence::ThirdIsLate]) {
            Absence::ThirdIsDown => trio.hosts.stop(third),
            Absence::ThirdIsLate => trio.hosts.detach(third),
        }
        let mut client = trio.hosts.servers[broken].client();
        match kind {
            Break::FlushDeposedMaster => drop(client.say("FLUSHALL")),
            Break::DeleteOnDeposedMaster => {
                assert_eq!(client.number(&format!("DEL {}", lock(key))), 1);
            }
            Break::ResetReplica => {
                client.say("REPLICAOF NO ONE");
                client.say("FLUSHALL");
            }
        }

        trio.hosts.follow(broken, successor);
        let mut master = trio.hosts.servers[successor].client();
        until("the new master has dealt with the broken copy", || {
            master.info("redislock_doubt_reason") != "silence"
        });
        trio.repair(campaign);
        let port = trio.hosts.servers[successor].port();
        target.contest(port, &[]);
        target.assert_one_holder();
        target.assert_is_kept(port);
    }

    fn aim(&mut self) -> Target {
        self.0.aim()
    }
}

#[test]
fn a_break_on_another_server_frees_no_lock_of_the_master() {
    let trio = Trio::start(Setup::WithAof, &[LONG_MAX_TTL]);
    expect_one_holder(Breaks(trio), Campaign::start(3), &Rule::OF_FAILOVERS);
}
