//! The coupon campaign of `examples/coupons.rs` runs while its master fails. No coupon that a user
//! has been told of may be lost, torn or given twice. Each trial has one event, and its own keys.

mod audit;
mod crowd;
#[allow(dead_code, reason = "the campaign does not call its `main`")]
#[path = "../../../../examples/coupons.rs"]
mod example;
mod table;

use super::Setup;
use super::cluster::{Cluster, MAX_TTL};
use super::events::{Event, Scene, Site};
use super::sentinel::Watched;
use crate::campaign::Campaign;
use crate::support::{Client, Server, pass};
use audit::{Damage, STOCK};
use crowd::{Crowd, Way};
use example::Coupons;

/// A lease outlasts a failover, so that a holder repeats its commit on the new master.
const LEASE_MS: u64 = 6_000;

/// When an event begins.
#[derive(Clone, Copy, Debug)]
enum Moment {
    Any,
    /// A holder has read the stock, and writes as soon as the event has begun.
    BeforeWrites,
}

struct Outcome {
    coupons: u64,
    damage: Damage,
    /// Whether there were more promotions than the event calls for. A busy machine can cause one,
    /// even of a replica that the master has dropped. A sentinel can also undo a promotion that
    /// follows soon after another one.
    had_false_alarm: bool,
}

fn with_sentinels(setup: Setup, replicas: usize) -> Watched {
    Watched::start(setup, replicas, &[MAX_TTL])
}

fn in_a_cluster(setup: Setup, replicas: usize) -> Cluster {
    Cluster::start(setup, replicas, &[MAX_TTL])
}

fn trial(
    site: &mut impl Site,
    campaign: &mut Campaign,
    way: Way,
    event: Event,
    moment: Moment,
) -> Outcome {
    campaign.record((event, way, moment));
    let name = format!("{{coupons-{}}}", campaign.random.u32(..));
    let keys = || Coupons { lease_ms: LEASE_MS, ..Coupons::new(&name) };
    let Coupons { stock, winners, .. } = keys();
    let master = site.settle(&stock);
    let replicas = site.replicas(master);
    let hosts = site.hosts();
    let promotions = hosts.promotions();
    hosts.servers[master].client().insist(&format!("SET {stock} {STOCK}"));
    hosts.choose_lag(&replicas, campaign);
    let ports = hosts.servers.iter().map(Server::port).collect();
    let crowd = Crowd::start(keys(), way, ports, &mut campaign.random);
    crowd.await_coupons();

    pass(campaign.up_to(200));
    let stop = matches!(moment, Moment::BeforeWrites).then(|| crowd.stop_a_holder());
    site.cause(event, Scene { key: &stock, master, campaign }, || drop(stop));
    site.hosts().heal();
    let master = site.settle(&stock);
    refill_if_erased(&mut site.hosts().servers[master].client(), &stock);
    crowd.await_coupons();

    let promises = crowd.stop();
    let master = site.settle(&stock);
    let hosts = site.hosts();
    let mut client = hosts.servers[master].client();
    let left = client.text(&format!("GET {stock}")).parse().expect("a number");
    let winners = client.texts(&format!("LRANGE {winners} 0 -1"));
    hosts.servers.iter_mut().for_each(Server::assert_healthy);
    Outcome {
        coupons: promises.len() as u64,
        damage: Damage::of(&promises, left, &winners),
        had_false_alarm: hosts.promotions() > promotions + event.promotions(),
    }
}

/// A master without its AOF has lost the stock. A repeated commit may have lowered it below zero.
fn refill_if_erased(master: &mut Client, stock: &str) {
    if !master.exists(stock) || master.text(&format!("GET {stock}")).starts_with('-') {
        master.say(&format!("INCRBY {stock} {STOCK}"));
    }
}

/// Runs each of the events in turn, and then the control.
fn expect_exact(mut site: impl Site, events: &[Event]) {
    let mut campaign = Campaign::start(events.len() as u64);
    let mut coupons = 0;
    let mut events = events.iter().cycle();
    while campaign.next_trial() {
        let event = *events.next().expect("an event");
        let moment = match event {
            // This is the case in which the control loses its coupon.
            Event::CUT_ZONE => Moment::BeforeWrites,
            _ => [Moment::Any, Moment::BeforeWrites][campaign.random.usize(..2)],
        };
        let outcome = trial(&mut site, &mut campaign, Way::Mixed, event, moment);
        coupons += outcome.coupons;
        // A false alarm can promote a dropped replica, but nothing may tear a commit.
        if outcome.had_false_alarm {
            println!("  a false alarm has added a failover to {event:?}: {:?}", outcome.damage);
            assert_eq!(outcome.damage.torn, 0, "{event:?}");
        } else {
            assert_eq!(outcome.damage, Damage::default(), "{event:?}");
        }
    }
    let control =
        trial(&mut site, &mut campaign, Way::NoReplicas, Event::CUT_ZONE, Moment::BeforeWrites);
    let lost = control.damage.lost;
    println!(
        "{}: {} trials, {coupons} coupons; REPLICAS 0 loses {lost}",
        campaign.name(),
        campaign.trial()
    );
    assert!(lost > 0, "the control proves nothing");
}

#[test]
fn with_sentinel_commits_keep_each_coupon_unless_they_opt_out() {
    let events = [Event::KILL, Event::CUT_ZONE, Event::PlannedFailover, Event::PlainFailover];
    expect_exact(with_sentinels(Setup::WithAof, 2), &events);
}

#[test]
fn in_a_cluster_commits_keep_each_coupon_unless_they_opt_out() {
    let events = [Event::Reshard, Event::KILL, Event::CUT_ZONE, Event::PlannedFailover];
    expect_exact(in_a_cluster(Setup::WithAof, 2), &events);
}
