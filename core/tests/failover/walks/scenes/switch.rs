//! An operator switches `redislock.confirm-grants` off and on.

use super::{AHEAD, BEHIND, FIRST_MASTER, Scene, USUAL, cause_of, unconfirmed};
use crate::failover::single::{GROUP, NOW};
use crate::failover::walks::group::{Link, Restart};
use crate::support::server::Server;
use redis_lock_core::{
    Cause, Event, Found, Group, Memory, ProtocolEvent, Reason, Settings, Status, Unconfirmed,
};

fn switch_off_and_on(scene: &mut Scene, id: usize) {
    scene.switch(id, false);
    scene.switch(id, true);
}

#[test]
fn a_master_that_gets_the_setting_is_new_and_in_doubt() {
    let mut scene = Scene::new();
    scene.switch(BEHIND, false);
    scene.promote();
    assert_eq!(scene.cause(), None);
    scene.switch(BEHIND, true);
    let client = scene.acquire("k", "ann", USUAL);
    assert_eq!(scene.await_reply(client), unconfirmed(Unconfirmed::Grant));
    let client = scene.acquire("k", "ann", USUAL);
    assert_eq!(cause_of(scene.reply(client)), Some(Cause::Doubt(Reason::NewServer)));

    switch_off_and_on(&mut scene, BEHIND);
    assert_eq!(scene.cause(), None);
    assert_eq!(scene.group.status(BEHIND), Status { group: Group::Any, gap_ms: 0 });
}

#[test]
fn off_and_on_at_the_master_ends_each_wait() {
    for how in [Restart::Crash, Restart::DamagedFile, Restart::LostDisk, Restart::OtherGroup] {
        let mut scene = Scene::new();
        scene.fail_over();
        scene.group.restart(AHEAD, how);
        scene.group.restart(BEHIND, how);
        scene.run_for(2_000);
        assert!(scene.cause().is_some(), "{how:?}");
        switch_off_and_on(&mut scene, BEHIND);
        scene.hold("other", "ann", USUAL);
        scene.recover();
        let status = scene.group.status(BEHIND);
        assert!(matches!(status, Status { group: Group::Id(_), gap_ms: 0 }), "{how:?}");
        assert_eq!(scene.group.status(AHEAD), status, "{how:?}");
    }
}

#[test]
fn off_and_on_keeps_the_id_and_the_stamp() {
    let mut scene = Scene::new();
    let before = scene.group.status(FIRST_MASTER);
    scene.hold("k", "ann", USUAL);
    for id in 0..3 {
        switch_off_and_on(&mut scene, id);
        assert_eq!(scene.group.status(id), before);
    }
    scene.absent = Some(BEHIND);
    scene.give_back("k", "ann");
    scene.fail_over();
    scene.recover();
    assert_eq!(scene.holders("k"), "", "a merge would keep the key locked");
}

#[test]
fn a_new_link_while_the_setting_is_off_makes_a_server_new() {
    let mut scene = Scene::new();
    scene.switch(AHEAD, false);
    scene.group.nodes[AHEAD].link = Link::Down;
    scene.recover();
    scene.switch(AHEAD, true);
    assert_eq!(scene.group.status(AHEAD).group, Group::New);
}

/// If the replica kept counting changes in its old term, the copies of later terms would seem to
/// cover the replica's copy.
#[test]
fn a_replica_without_the_setting_follows_the_questions_but_does_not_answer() {
    let mut scene = Scene::new();
    scene.switch(AHEAD, false);
    scene.group.nodes[BEHIND].link = Link::Down;
    scene.recover();
    assert_eq!(scene.engine(FIRST_MASTER).recovery().answers(), 1);

    scene.absent = Some(BEHIND);
    scene.hold("k", "ann", USUAL);
    scene.switch(AHEAD, true);
    scene.fail_over();
    scene.recover();
    assert_eq!(scene.holders("k"), "ann cools");
}

#[test]
fn the_gap_of_the_file_stays_if_the_setting_comes_after_the_start() {
    let mut server = Server::default();
    let file = Memory::of(Status { group: GROUP, gap_ms: 300 });
    server
        .step(NOW, Event::Protocol(ProtocolEvent::Start { found: Found::Memory(&file), nonce: 1 }));
    server.step(NOW, Event::Configure(Settings { confirm_grants: true, ..Settings::default() }));
    server.step(NOW, Event::Protocol(ProtocolEvent::SwitchedOn(2)));
    assert_eq!(server.file, Some(Memory::of(Status { group: Group::New, gap_ms: 300 })));
}
