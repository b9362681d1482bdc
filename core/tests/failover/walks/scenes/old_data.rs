//! A lease does not run down in a file. So an old hold can look as long as its
//! extension, while a replica at the same offset has the short lease.

use super::{AHEAD, BEHIND, FIRST_MASTER, Scene, USUAL, Way};
use crate::failover::walks::group::Restart;
use redis_lock_core::{HoldSpec, Millis, Options, Reply};

const RESTARTS: [Restart; 2] = [Restart::Clean, Restart::Crash];

/// Lets ann extend her lease after 20 of its 30 seconds, and returns its new end.
fn extend_late(scene: &mut Scene) -> u64 {
    scene.group.ms += 20_000;
    let end_ms = scene.group.ms + USUAL.ttl.get();
    let client = scene.extend("k", "ann", None);
    assert_eq!(scene.await_reply(client), Reply::Yes);
    scene.run_for(500);
    end_ms
}

/// Returns a group in which all files have ann's hold, and [`BEHIND`] is cut off at their offset.
fn with_saved_hold(spec: HoldSpec) -> Scene {
    let mut scene = Scene::new();
    scene.hold("k", "ann", spec);
    scene.cut_off(Way::Replace);
    for id in 0..3 {
        scene.group.nodes[id].saved = scene.group.snapshot(id);
    }
    scene
}

/// Promotes a server, and lets both others follow it.
fn move_master(scene: &mut Scene, master: usize) {
    scene.master = master;
    scene.group.promote(master);
    (0..3).for_each(|id| scene.group.follow(id, master));
}

/// Lets the group recover, fails over to [`BEHIND`], and asserts that bob gets no lock before `end_ms`.
#[track_caller]
fn assert_locked_after_failover(mut scene: Scene, end_ms: u64) {
    scene.absent = None;
    scene.recover();
    move_master(&mut scene, BEHIND);
    scene.recover();
    scene.group.ms = end_ms - 1;
    let client = scene.acquire("k", "bob", USUAL);
    assert_eq!(scene.await_reply(client), Reply::Nil);
}

#[test]
fn an_extension_reaches_a_replica_that_continues_from_an_old_file() {
    for how in RESTARTS {
        let mut scene = with_saved_hold(USUAL);
        let end_ms = extend_late(&mut scene);
        scene.group.restart(FIRST_MASTER, how);
        assert_locked_after_failover(scene, end_ms);
    }
}

#[test]
fn an_extension_revives_a_hold_that_has_expired_on_the_replica() {
    for how in RESTARTS {
        let mut scene = with_saved_hold(USUAL);
        let end_ms = extend_late(&mut scene);
        scene.group.ms += 15_000;
        scene.group.restart(FIRST_MASTER, how);
        assert_locked_after_failover(scene, end_ms);
    }
}

#[test]
fn the_cooldown_follows_the_extended_lease() {
    let cooldown = Millis::new(40_000);
    let spec = HoldSpec { options: Options { cooldown, ..Options::USUAL }, ..USUAL };
    for how in RESTARTS {
        // The restart comes during the lease, or during the cooldown.
        for pause_ms in [0, 35_000] {
            let mut scene = with_saved_hold(spec);
            let end_ms = extend_late(&mut scene);
            scene.group.ms += pause_ms;
            scene.run_for(100);
            scene.group.restart(FIRST_MASTER, how);
            assert_locked_after_failover(scene, end_ms + cooldown.get());
        }
    }
}

#[test]
fn a_replica_that_is_promoted_with_an_old_file_sends_the_extension() {
    for how in RESTARTS {
        let mut scene = with_saved_hold(USUAL);
        let end_ms = extend_late(&mut scene);
        scene.group.restart(AHEAD, how);
        move_master(&mut scene, AHEAD);
        assert_locked_after_failover(scene, end_ms);
    }
}

#[test]
fn a_replica_that_restarts_from_an_old_file_gets_the_extension_from_the_stream() {
    for how in RESTARTS {
        let mut scene = with_saved_hold(USUAL);
        scene.group.restart(BEHIND, how);
        let end_ms = extend_late(&mut scene);
        assert_locked_after_failover(scene, end_ms);
    }
}
