//! Single events, and how long they stop locks.

use super::clients::commit;
use super::group::{Group, Node, TICK_MS};
use super::witnesses::Observers;
use crate::support::client_id;
use crate::support::request::{Action, Request};
use crate::support::server::address;
use redis_lock_core::{
    Cause, Event, HoldSpec, Millis, Options, Peers, Promotion, Refusal, Remark, Reply, Settings,
    Standing, SuccessionEvent, Wait, Watcher,
};

const MINUTE: u64 = 60_000;

fn settled(replicas: usize, observers: Observers) -> Group {
    let mut group = Group::new(replicas, observers, None);
    group.pass(MINUTE);
    group
}

fn watched(replicas: usize) -> Group {
    settled(replicas, Observers::sentinels(3))
}

impl Group {
    fn pass(&mut self, ms: u64) {
        (0..ms / TICK_MS).for_each(|_| self.tick());
    }

    fn cause(&self, id: usize) -> Option<Cause> {
        self.nodes[id].server.engine.quarantine(self.now()).map(|it| it.cause)
    }

    /// Lets time pass, and returns for how much of it this server was in quarantine.
    fn stop_ms(&mut self, id: usize, ms: u64) -> u64 {
        let mut stop_ms = 0;
        for _ in 0..ms / TICK_MS {
            stop_ms += if self.cause(id).is_some() { TICK_MS } else { 0 };
            self.tick();
        }
        stop_ms
    }

    /// Sends ACQUIRE, on the connection with this number or from a script.
    fn acquire(&mut self, id: usize, key: &str, ttl_ms: u64, client: Option<u64>) -> Reply {
        let spec = HoldSpec { ttl: Millis::new(ttl_ms), options: Options::USUAL };
        let request = Request::new(&[key], "ann", Action::acquire(spec, Wait::No));
        let request = Request { client: client.map(client_id), ..request };
        let now = self.now();
        let (reply, effects) = self.nodes[id].server.send(now, &request);
        self.carry_out(id, effects);
        reply
    }

    /// Returns the next withheld reply, and the time that it has taken.
    fn await_reply(&mut self) -> (Reply, u64) {
        let began = self.ms;
        while self.replies.is_empty() {
            assert!(self.ms < began + MINUTE, "no reply comes");
            self.tick();
        }
        (self.replies.remove(0).1, self.ms - began)
    }

    fn stop_sentinels(&mut self, count: usize) {
        self.observers.all[..count].iter_mut().for_each(|it| it.is_down = true);
    }
}

#[test]
fn an_unplanned_failover_pauses_for_less_than_40_seconds() {
    for (observers, has_failed, ms) in [
        (Observers::sentinels(3), false, 39_000),
        (Observers::cluster(15_000), true, 32_000),
        (Observers::cluster(5_000), false, 37_500),
    ] {
        let mut group = settled(1, observers);
        group.crash(0);
        group.promote(1, has_failed);
        assert_eq!(group.stop_ms(1, 2 * MINUTE), ms);
    }
}

#[test]
fn a_planned_failover_does_not_pause_although_the_successor_lacks_a_ping() {
    for exits in [false, true] {
        let mut group = watched(1);
        group.acquire(0, "seat", 30_000, None);
        group.nodes[0].server.is_paused = true;
        group.pass(1_000);
        group.promote(1, false);
        group.pass(10_000);
        if exits {
            group.exit(0);
            group.pass(3_000);
            group.start(0, false);
        }
        group.follow(0, 1);
        assert!(group.stop_ms(1, MINUTE) <= 300, "exits: {exits}");
    }
}

#[test]
fn an_old_master_that_was_off_shortens_no_lease_and_lengthens_no_pause() {
    let mut group = watched(1);
    group.promote(1, false);
    group.acquire(0, "seat", 30_000, None);
    group.exit(0);
    group.pass(20_000);
    group.start(0, false);
    group.follow(0, 1);
    assert_eq!(group.stop_ms(1, MINUTE), 19_000);
}

#[test]
fn a_server_that_has_had_no_replica_does_not_speak_for_its_stream() {
    let mut group = watched(2);
    group.nodes[2].is_cut_off = true;
    group.crash(0);
    group.promote(1, false);
    // A restarted cluster replica seems to be a master for a moment.
    group.step(2, Event::Started);
    group.nodes[2].is_cut_off = false;
    group.follow(2, 1);
    assert_eq!(group.stop_ms(1, MINUTE), 39_000);
}

#[test]
fn only_an_empty_server_that_nobody_watches_is_promoted_without_a_pause() {
    let first = Promotion::default();
    let others = [Promotion { has_past: true, ..first }, Promotion { subscribers: 1, ..first }];
    for (promotion, pauses) in [(first, false), (others[0], true), (others[1], true)] {
        let mut group = Group::new(1, Observers::sentinels(0), None);
        group.step(1, Event::Promoted(promotion));
        assert_eq!(group.cause(1).is_some(), pauses, "{promotion:?}");
    }
}

#[test]
fn a_strict_pause_outlasts_the_lag_and_the_wait_for_replicas() {
    let mut group = Group::new(1, Observers::sentinels(0), None);
    let max_ttl = Millis::new(MINUTE);
    group.step(
        1,
        Event::Configure(Settings { timed_quarantine: true, max_ttl, ..Settings::default() }),
    );
    let max_lag = Millis::new(20_000);
    group.leave_master(1);
    group.step(1, Event::Promoted(Promotion { max_lag, ..Promotion::default() }));
    group.pass(5_000);
    group.inform(1, SuccessionEvent::CanWrite(true));
    assert!(!group.nodes[1].server.engine.awaits_replicas());
    assert_eq!(group.stop_ms(1, 3 * MINUTE), 22_000 + MINUTE);
}

#[test]
fn everyday_events_stop_no_usual_lease() {
    let events: [fn(&mut Group); 5] = [
        |group| group.crash(1),
        |group| group.stop_sentinels(3),
        |group| group.nodes[2].is_frozen = true,
        |group| {
            group.crash(2);
            for _ in 0..5 {
                assert_eq!(group.stop_ms(0, 30_000), 0);
                group.observers.disconnect(0);
            }
        },
        |group| {
            group.stop_sentinels(2);
            group.exit(1);
            group.exit(2);
        },
    ];
    for (number, event) in events.iter().enumerate() {
        let mut group = watched(2);
        event(&mut group);
        assert_eq!(group.stop_ms(0, 2 * MINUTE), 0, "event {number}");
    }
}

#[test]
fn a_master_that_nothing_watches_never_stops() {
    let mut group = settled(1, Observers::sentinels(0));
    assert!(matches!(group.acquire(0, "in a script", MINUTE, None), Reply::Token(_)));
    group.nodes[1].is_frozen = true;
    assert_eq!(commit(&mut group, 0, client_id(1)), Reply::Withheld);
    assert!(matches!(group.await_reply(), (Reply::Yes, ..3_000)));
    assert_eq!(group.stop_ms(0, MINUTE), 0);
}

#[test]
fn a_stall_stops_locks_for_a_moment_because_old_mail_proves_nothing() {
    let mut group = watched(1);
    group.nodes[0].is_frozen = true;
    group.pass(20_000);
    group.nodes[0].is_frozen = false;
    assert!((1_000..3_000).contains(&group.stop_ms(0, MINUTE)));
}

#[test]
fn a_master_forgets_a_replica_and_its_sentinels_only_while_it_is_sure() {
    let mut group = watched(2);
    group.crash(2);
    group.pass(11 * MINUTE);
    group.stop_sentinels(2);
    assert_eq!(group.stop_ms(0, MINUTE), 0);

    group.crash(1);
    group.pass(20 * MINUTE);
    assert_eq!(group.cause(0), Some(Cause::Witnesses(Watcher::Sentinels)));
    group.step(0, Event::SecondHolderAllowed);
    assert_eq!(group.stop_ms(0, MINUTE), 0);
}

#[test]
fn a_commit_and_a_long_lease_succeed_when_their_replica_vanishes() {
    for observers in [Observers::sentinels(3), Observers::cluster(5_000)] {
        let mut group = settled(1, observers);
        group.nodes[1].is_frozen = true;
        assert!(matches!(group.acquire(0, "usual", 30_000, Some(1)), Reply::Token(_)));
        assert_eq!(group.acquire(0, "long", 30_001, Some(2)), Reply::Withheld);
        assert_eq!(commit(&mut group, 0, client_id(3)), Reply::Withheld);
        let in_script = Refusal::LongLeaseCannotWait(Millis::new(30_000));
        assert_eq!(group.acquire(0, "in a script", 30_001, None), Reply::Refused(in_script));

        group.pass(2_500);
        let Reply::Refused(Refusal::Quarantine(it)) = commit(&mut group, 0, client_id(4)) else {
            panic!("a new commit must not wait for a late replica");
        };
        assert_eq!(it.cause, Cause::LateReplica);
        assert!(matches!(group.await_reply(), (Reply::Token(_), ..5_000)));
        assert_eq!(group.await_reply(), (Reply::Yes, 0));
    }
}

#[test]
fn a_replica_of_priority_zero_does_not_count_until_it_connects_again() {
    let mut group = watched(2);
    let standing = Standing { can_be_promoted: false, ..Standing::USUAL };
    group.remark(2, Remark::Standing(address(2), standing));
    group.pass(5_000);
    assert_eq!(group.nodes[0].server.engine.counted_replicas(), 1);
    group.follow(2, 0);
    group.pass(500);
    assert_eq!(group.nodes[0].server.engine.counted_replicas(), 2);
}

#[test]
fn a_replica_that_is_promoted_after_its_goodbye_waits_for_its_old_master() {
    let mut group = watched(1);
    group.exit(1);
    group.crash(0);
    group.start(1, false);
    group.promote(1, false);
    group.pass(10 * MINUTE);
    assert_eq!(group.cause(1), Some(Cause::OldMaster));
    group.nodes.push(Node::default());
    group.start(2, true);
    group.follow(2, 1);
    group.pass(MINUTE);
    assert_eq!(group.cause(1), Some(Cause::OldMaster), "a new server is not the old master");
    group.start(0, false);
    group.follow(0, 1);
    assert!((32_000..33_000).contains(&group.stop_ms(1, MINUTE)));
}

#[test]
fn a_master_with_a_damaged_peers_file_waits_for_a_replica() {
    let mut bytes = watched(1).nodes[0].server.engine.peers(None).encode();
    assert!(Peers::decode(&bytes).is_some_and(|peers| peers != Peers::default()));
    bytes[20] ^= 1;
    assert_eq!(Peers::decode(&bytes), None);

    let mut group = Group::new(1, Observers::sentinels(0), None);
    group.inform(0, SuccessionEvent::Start { peers: &Peers::damaged(), was_master: true });
    assert!((1_000..3_000).contains(&group.stop_ms(0, MINUTE)));
}

#[test]
fn a_replica_that_returns_with_the_old_master_does_not_stand_in_for_the_promoted_one() {
    let mut group = watched(2);
    group.exit(2);
    group.pass(1_000);
    group.exit(0);
    group.promote(1, false);
    group.pass(MINUTE);
    group.start(0, true);
    group.start(2, false);
    group.follow(2, 0);
    group.observers.moves_replicas = false;
    assert_eq!(group.stop_ms(0, 10_000), 10_000);
}

#[test]
fn one_of_two_sentinels_does_not_vouch_because_a_third_may_return() {
    let mut group = watched(2);
    group.stop_sentinels(1);
    group.pass(11 * MINUTE);
    for node in &mut group.nodes[..2] {
        node.is_cut_off = true;
    }
    group.observers.all[1].is_cut_off = true;
    group.pass(6_000);
    assert_eq!(group.cause(0), Some(Cause::Witnesses(Watcher::Sentinels)));
}

#[test]
fn an_old_master_does_not_hand_over_to_a_second_successor() {
    let mut group = settled(2, Observers::sentinels(0));
    group.promote(1, false);
    group.follow(0, 1);
    while group.cause(1).is_some() {
        group.tick();
    }
    assert!(matches!(group.acquire(1, "seat", 30_000, None), Reply::Token(_)));
    group.crash(1);
    group.promote(2, false);
    group.follow(0, 2);
    assert_eq!(group.stop_ms(2, MINUTE), 39_000);
}

#[test]
fn a_master_restarts_without_waiting_for_a_replica_that_has_said_goodbye() {
    let mut group = watched(2);
    group.exit(2);
    group.pass(1_000);
    group.exit(0);
    group.start(0, true);
    // The replica comes online only after a long synchronization.
    group.follow(1, 0);
    group.nodes[1].delay_ms = MINUTE;
    assert!(group.stop_ms(0, MINUTE) < 3_000);
}

#[test]
fn a_goodbye_counts_although_the_master_has_not_yet_seen_the_replica_report() {
    let mut group = Group::new(0, Observers::sentinels(3), None);
    group.nodes.push(Node::default());
    group.start(1, false);
    group.follow(1, 0);
    group.pass(200);
    group.exit(1);
    group.stop_sentinels(3);
    assert_eq!(group.stop_ms(0, MINUTE), 0);
}
