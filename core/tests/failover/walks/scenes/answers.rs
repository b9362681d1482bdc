//! Whether a master misses the answer of a replica, which `redislock_one_holder` shows.

use super::{AHEAD, BEHIND, FIRST_MASTER, Scene};
use crate::failover::walks::group::Link;
use crate::support::server::progress;
use redis_lock_core::{Event, ProtocolEvent};

fn misses_answer(scene: &Scene) -> bool {
    scene.engine(scene.master).misses_answer()
}

#[test]
fn an_answer_is_missing_from_the_join_of_a_silent_replica_until_it_answers() {
    let mut scene = Scene::new();
    assert!(!misses_answer(&scene));
    scene.switch(AHEAD, false);
    scene.group.nodes[AHEAD].link = Link::Down;
    for _ in 0..300 {
        scene.run_round();
        assert!(misses_answer(&scene), "at {} ms", scene.group.ms);
    }
    assert_eq!(scene.cause(), None, "one answer has ended the doubt");
    scene.switch(AHEAD, true);
    scene.run_until(|scene| !misses_answer(scene));
}

#[test]
fn no_answer_is_missing_soon_after_a_reconnect_a_failover_or_a_switch() {
    let mut scene = Scene::new();
    scene.group.nodes[AHEAD].link = Link::Down;
    scene.group.notice_departure(FIRST_MASTER, AHEAD);
    assert!(misses_answer(&scene));
    scene.recover();
    assert!(!misses_answer(&scene));

    scene.fail_over();
    scene.recover();
    assert!(misses_answer(&scene));
    scene.absent = None;
    scene.group.follow(FIRST_MASTER, BEHIND);
    scene.recover();
    assert!(!misses_answer(&scene));

    scene.switch(BEHIND, false);
    scene.switch(BEHIND, true);
    assert!(misses_answer(&scene));
    scene.recover();
    assert!(!misses_answer(&scene));
}

/// An operator adds a third replica, and then removes another one. The master cannot tell which
/// replica has left.
#[test]
fn the_answer_of_a_replica_that_may_have_left_does_not_count() {
    for is_rest_silent in [false, true] {
        let mut scene = Scene::new();
        let offset = scene.group.nodes[FIRST_MASTER].offset();
        scene.group.step(
            FIRST_MASTER,
            Event::Report { offset, replicas: &progress(&[offset, offset, 0]) },
        );
        assert!(!misses_answer(&scene));
        if is_rest_silent {
            scene.switch(AHEAD, false);
        }
        scene.group.recover(FIRST_MASTER, ProtocolEvent::ReplicaOffline);
        assert!(misses_answer(&scene));
        scene.run_for(100);
        assert_eq!(misses_answer(&scene), is_rest_silent);
    }
}

/// A replica often leaves just before a failover. A question would leave the copy of the other
/// replica without a place until the all-clear.
#[test]
fn a_master_asks_nothing_when_one_of_two_replicas_leaves() {
    let mut scene = Scene::new();
    scene.absent = Some(BEHIND);
    scene.group.nodes[BEHIND].link = Link::Down;
    scene.group.notice_departure(FIRST_MASTER, BEHIND);
    scene.group.questions.clear();
    scene.run_for(3_000);
    assert_eq!(scene.group.questions, []);
}

/// The module reads answers only while the engine expects them.
#[test]
fn a_master_expects_answers_until_a_silent_replica_has_answered() {
    let expects_answers = |scene: &Scene| scene.engine(FIRST_MASTER).expects_answers();
    let mut scene = Scene::new();
    assert!(!expects_answers(&scene));
    assert!(!scene.engine(AHEAD).expects_answers());
    scene.switch(AHEAD, false);
    scene.group.nodes[AHEAD].link = Link::Down;
    scene.recover();
    assert!(expects_answers(&scene), "one answer has ended the doubt, but the other is missing");
    scene.switch(AHEAD, true);
    scene.run_until(|scene| !expects_answers(scene));
}

#[test]
fn a_master_expects_the_answer_of_a_third_replica() {
    let mut scene = Scene::new();
    let offset = scene.group.nodes[FIRST_MASTER].offset();
    scene
        .group
        .step(FIRST_MASTER, Event::Report { offset, replicas: &progress(&[offset, offset, 0]) });
    assert!(scene.engine(FIRST_MASTER).expects_answers());
}

#[test]
fn a_master_expects_answers_after_a_replica_has_left() {
    let mut scene = Scene::new();
    scene.group.nodes[AHEAD].link = Link::Down;
    scene.group.notice_departure(FIRST_MASTER, AHEAD);
    assert!(scene.engine(FIRST_MASTER).expects_answers());
}
