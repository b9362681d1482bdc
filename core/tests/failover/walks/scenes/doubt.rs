//! Why a master grants nothing, when it grants again, and when it asks and merges.

use super::{AHEAD, BEHIND, FIRST_MASTER, MAX_TTL, Scene, USUAL, Way, cause_of};
use crate::failover::walks::group::{Link, Restart};
use crate::support::server::progress;
use redis_lock_core::{Cause, Event, Group, Millis, Reason, longest_lease};

/// Returns the time for which the master says that it grants nothing.
fn left(scene: &Scene) -> Millis {
    let quarantine = scene.engine(scene.master).quarantine(scene.group.now(scene.master));
    quarantine.expect("the master is in doubt").left
}

/// Returns the whole seconds between the questions that one replica gets in this time.
fn pauses(scene: &mut Scene, ms: u64) -> Vec<u64> {
    scene.group.questions.clear();
    scene.run_for(ms);
    let times = scene.group.questions.iter().filter(|it| it.0 == AHEAD).map(|it| it.1);
    Vec::from_iter(times).windows(2).map(|it| (it[1] - it[0] + 500) / 1_000).collect()
}

/// Returns the time from the first question of the new master until it takes notes over.
fn wait_before_notes(scene: &mut Scene) -> u64 {
    scene.group.questions.clear();
    scene.run_until(|scene| scene.cause() == Some(Cause::Notes));
    scene.group.ms - scene.group.questions[0].1
}

#[test]
fn a_doubt_names_its_reason_and_ends_when_a_member_returns() {
    for (how, reason) in [
        (None, Reason::Silence),
        (Some(Restart::LostDisk), Reason::NewServer),
        (Some(Restart::DamagedFile), Reason::NewServer),
        (Some(Restart::OtherGroup), Reason::OtherGroup),
        (Some(Restart::Crash), Reason::Crash),
    ] {
        let mut scene = Scene::new();
        scene.promote();
        if let Some(how) = how {
            scene.group.follow(AHEAD, BEHIND);
            scene.group.restart(AHEAD, how);
        }
        // The reason stays while the master asks again.
        scene.run_for(1_000);
        for _ in 0..200 {
            scene.run_round();
            assert_eq!(scene.cause(), Some(Cause::Doubt(reason)), "{how:?}");
        }
        let client = scene.acquire("k", "ann", USUAL);
        assert_eq!(cause_of(scene.reply(client)), Some(Cause::Doubt(reason)));

        scene.absent = None;
        scene.group.follow(FIRST_MASTER, BEHIND);
        scene.recover();
        scene.hold("k", "ann", USUAL);
    }
}

#[test]
fn a_doubt_ends_with_the_gap_of_a_crash_and_otherwise_with_the_longest_lease() {
    let longest_ms = longest_lease(MAX_TTL).get();
    for (how, wait_ms) in [(Restart::Crash, 60_000), (Restart::LostDisk, longest_ms)] {
        let mut scene = Scene::new();
        scene.fail_over();
        scene.group.restart(AHEAD, how);
        scene.run_for(1_000);
        let left_ms = left(&scene).get();
        assert!((wait_ms - 1_000..wait_ms - 900).contains(&left_ms), "{how:?}: {left_ms} ms");

        scene.group.ms += left_ms - 100;
        scene.run_round();
        assert!(scene.cause().is_some(), "{how:?}");
        scene.run_for(100);
        assert_eq!(scene.cause(), None, "{how:?}");
        scene.hold("k", "ann", USUAL);
    }
}

/// A replica may get the setting at any time, and the master does not notice that.
#[test]
fn a_master_in_doubt_asks_at_least_every_four_seconds() {
    let mut scene = Scene::new();
    scene.switch(AHEAD, false);
    scene.fail_over();
    assert_eq!(pauses(&mut scene, 20_000), [1, 2, 4, 4, 4, 4]);
}

/// Each question begins a term, and a stamp has room for only a few terms.
#[test]
fn a_master_without_doubt_asks_a_silent_replica_ever_more_rarely() {
    let mut scene = Scene::new();
    assert_eq!(pauses(&mut scene, 5_000), Vec::<u64>::new());
    scene.absent = Some(BEHIND);
    scene.group.nodes[AHEAD].link = Link::Down;
    assert_eq!(pauses(&mut scene, 32_000), [1, 2, 4, 8, 16]);
}

#[test]
fn only_notes_without_an_order_wait_and_longer_so_if_a_replica_is_silent() {
    for (way, has_silent_replica, expected) in [
        (Way::Replace, false, 0..50),
        (Way::Replace, true, 0..50),
        (Way::Merge, false, 150..250),
        (Way::Merge, true, 650..750),
    ] {
        let mut scene = Scene::new();
        scene.cut_off(way);
        scene.hold("k", "ann", USUAL);
        scene.fail_over();
        if has_silent_replica {
            scene.group.follow(FIRST_MASTER, BEHIND);
            (0..2).for_each(|_| scene.group.replicate(FIRST_MASTER, 0));
        }
        let waited_ms = wait_before_notes(&mut scene);
        assert!(expected.contains(&waited_ms), "{way:?}, {has_silent_replica}: {waited_ms} ms");
    }
}

#[test]
fn stale_notes_block_no_key_if_the_other_replica_answers_soon() {
    let mut scene = Scene::new();
    scene.hold("k", "ann", USUAL);
    scene.cut_off(Way::Merge);
    scene.give_back("k", "ann");
    // The replica cannot continue the stream of its master after this, so it loads a snapshot.
    scene.group.promote(BEHIND);
    scene.group.follow(BEHIND, FIRST_MASTER);

    scene.absent = Some(AHEAD);
    scene.run_for(500);
    assert!(scene.engine(BEHIND).recovery().has_notes() && scene.cause().is_some());
    scene.absent = None;
    scene.recover();
    assert_eq!(scene.holders("k"), "");
}

/// A new master could confirm its grants with a replica that has missed the grants of the old
/// master.
#[test]
fn a_third_replica_stops_grants_unless_it_confirms_nothing() {
    let mut scene = Scene::new();
    scene.hold("k", "ann", USUAL);
    let offset = scene.group.nodes[FIRST_MASTER].offset();
    let report = |scene: &mut Scene, third| {
        scene.group.step(
            FIRST_MASTER,
            Event::Report { offset, replicas: &progress(&[offset, offset, third]) },
        );
    };
    report(&mut scene, offset);
    let client = scene.acquire("other", "bob", USUAL);
    assert_eq!(cause_of(scene.reply(client)), Some(Cause::Replicas));
    report(&mut scene, offset);
    let client = scene.extend("k", "ann", None);
    assert_eq!(cause_of(scene.reply(client)), Some(Cause::Replicas));

    report(&mut scene, 0);
    scene.hold("other", "bob", USUAL);
}

/// This is a known cost of the protocol: a second failure between a join and its all-clear causes a
/// long doubt.
#[test]
fn a_new_master_is_alone_with_its_id_if_it_restarts_before_its_all_clear_arrives() {
    let mut scene = Scene::new();
    scene.fail_over();
    scene.group.follow(FIRST_MASTER, BEHIND);
    scene.absent = None;
    scene.recover();
    scene.group.restart(BEHIND, Restart::LostDisk);
    scene.run_until(|scene| scene.group.status(BEHIND).group != Group::New);
    scene.group.restart(BEHIND, Restart::Clean);
    scene.run_for(2_000);
    assert_eq!(scene.cause(), Some(Cause::Doubt(Reason::OtherGroup)));
    assert!(left(&scene) > Millis::new(MAX_TTL.get() - 1_000));
}

/// The master may have come from another group, whose members must not count for this one.
#[test]
fn a_master_draws_a_new_id_if_no_replica_has_its_id() {
    let mut scene = Scene::new();
    scene.group.restart(FIRST_MASTER, Restart::OtherGroup);
    let foreign = scene.group.status(FIRST_MASTER).group;
    scene.run_for(1_000);
    scene.group.ms += longest_lease(MAX_TTL).get();
    scene.recover();
    let own = scene.group.status(FIRST_MASTER).group;
    assert!(matches!(own, Group::Id(_)) && own != foreign, "{own:?}");
    assert_eq!([AHEAD, BEHIND].map(|id| scene.group.status(id).group), [own; 2]);
}
