//! The file of a running server says how long the gap after a crash is. The server rarely writes
//! the file.

use super::{AHEAD, FIRST_MASTER, MAX_TTL, Scene, USUAL};
use crate::failover::single::{self, NOW};
use crate::failover::walks::group::Restart;
use crate::support::server::Server;
use redis_lock_core::{
    Event, Found, Group, Hold, HoldSpec, Millis, Note, Options, ProtocolEvent, Settings, Status,
    Token, longest_lease,
};

const MINUTE_MS: u64 = 60_000;

fn lease(minutes: u64) -> HoldSpec {
    HoldSpec { ttl: Millis::new(minutes * MINUTE_MS), ..USUAL }
}

fn written(server: &Server) -> Status {
    server.file.as_ref().and_then(|file| file.status).expect("the file has been written")
}

fn gaps_ms(scene: &Scene) -> [u64; 3] {
    scene.group.nodes.each_ref().map(|node| written(&node.server).gap_ms)
}

fn writes(scene: &Scene) -> [u64; 3] {
    scene.group.nodes.each_ref().map(|node| node.server.file_writes)
}

fn idle(scene: &mut Scene, seconds: u64) {
    for _ in 0..seconds {
        scene.group.ms += 1_000;
        (0..3).for_each(|id| scene.group.recover(id, ProtocolEvent::Tick));
        scene.run_round();
    }
}

#[test]
fn the_gap_is_twice_the_lease_at_least_a_minute_and_at_most_the_longest_lease() {
    let mut scene = Scene::new();
    let longest_ms = longest_lease(MAX_TTL).get();
    for (minutes, gap_ms) in [(1, MINUTE_MS), (10, 20 * MINUTE_MS), (20 * 60, longest_ms)] {
        let client = scene.acquire("k", "ann", lease(minutes));
        assert_eq!(gaps_ms(&scene)[FIRST_MASTER], gap_ms, "before the lease leaves the engine");
        scene.await_token(client);
        assert_eq!(gaps_ms(&scene), [gap_ms; 3]);
    }
}

#[test]
fn the_gap_is_less_than_a_minute_if_no_lease_can_be_that_long() {
    let mut server = single::member(1);
    let settings = Settings { max_ttl: Millis::new(5_000), ..*server.engine.settings() };
    server.step(NOW, Event::Configure(settings));
    let file = server.file.take().expect("a start writes the file");
    server
        .step(NOW, Event::Protocol(ProtocolEvent::Start { found: Found::Memory(&file), nonce: 1 }));
    assert_eq!(written(&server).gap_ms, MINUTE_MS, "the gap of the earlier run stays");
    server.step(single::at(MINUTE_MS), Event::Protocol(ProtocolEvent::Tick));
    assert_eq!(written(&server).gap_ms, 7_000);
}

#[test]
fn a_crash_leaves_the_group_and_the_gap_of_the_file() {
    let mut scene = Scene::new();
    scene.hold("k", "ann", lease(10));
    let group = scene.group.status(AHEAD).group;
    // At the second start, the server has no hold from which it could derive the gap.
    for _ in 0..2 {
        scene.group.restart(AHEAD, Restart::Crash);
        assert_eq!(scene.group.status(AHEAD), Status { group, gap_ms: 20 * MINUTE_MS });
    }
}

#[test]
fn usual_leases_cause_no_write() {
    let mut scene = Scene::new();
    let before = writes(&scene);
    for _ in 0..60 {
        scene.hold("k", "ann", USUAL);
        idle(&mut scene, 10);
    }
    idle(&mut scene, 300);
    assert_eq!(writes(&scene), before);
}

#[test]
fn a_long_lease_that_returns_regularly_causes_one_write() {
    let mut scene = Scene::new();
    let before = writes(&scene);
    for _ in 0..5 {
        scene.hold("k", "ann", lease(10));
        scene.give_back("k", "ann");
        idle(&mut scene, 600);
    }
    assert_eq!(writes(&scene), before.map(|count| count + 1));
}

#[test]
fn the_gap_shrinks_some_time_after_a_long_lease() {
    let mut scene = Scene::new();
    scene.hold("k", "ann", lease(10));
    let before = writes(&scene);
    idle(&mut scene, 600);
    assert_eq!(gaps_ms(&scene), [20 * MINUTE_MS; 3]);
    idle(&mut scene, 600);
    assert_eq!(gaps_ms(&scene), [MINUTE_MS; 3]);
    assert_eq!(writes(&scene), before.map(|count| count + 1));
}

#[test]
fn the_file_gets_each_new_id() {
    let mut scene = Scene::new();
    let own = written(&scene.group.nodes[FIRST_MASTER].server);
    assert!(matches!(own.group, Group::Id(_)));
    for how in [Restart::LostDisk, Restart::OtherGroup] {
        scene.group.restart(AHEAD, how);
        assert_ne!(written(&scene.group.nodes[AHEAD].server).group, own.group);
        scene.recover();
        assert_eq!(written(&scene.group.nodes[AHEAD].server), own);
    }
}

/// With a gap, a restart during the first set-up of a group would delay the group's first grants.
#[test]
fn a_new_server_that_has_had_no_lock_has_no_gap_after_a_crash() {
    let mut scene = Scene::new();
    scene.group.restart(AHEAD, Restart::LostDisk);
    scene.group.restart(AHEAD, Restart::Crash);
    assert_eq!(scene.group.status(AHEAD), Status { group: Group::New, gap_ms: 0 });
}

#[test]
fn no_file_is_written_without_the_setting() {
    let mut switched_off = single::member(1);
    switched_off.step(NOW, Event::Configure(Settings::default()));
    switched_off.step(NOW, Event::Protocol(ProtocolEvent::SwitchedOff));
    let mut never_on = Server::default();
    never_on.step(NOW, Event::Protocol(ProtocolEvent::Start { found: Found::Damaged, nonce: 1 }));

    for (mut server, writes) in [(switched_off, 1), (never_on, 0)] {
        let token = Token::new(8).expect("it is in range");
        let hold = Hold::new(b"ann", token, NOW.boot.after(MAX_TTL), Options::USUAL);
        single::load(&mut server, &[Note { db: 0, key: b"k"[..].into(), hold }]);
        server.step(NOW, Event::Protocol(ProtocolEvent::Tick));
        assert_eq!((server.engine.running_file(), server.file_writes), (None, writes));
    }
}

#[test]
fn a_lease_that_has_ended_in_the_aof_does_not_lengthen_the_gap() {
    let mut server = single::member(1);
    let token = Token::new(8).expect("it is in range");
    let note = |key: &str, minutes| {
        let hold = Hold::new(b"ann", token, NOW.boot.after(lease(minutes).ttl), Options::USUAL);
        Note { db: 0, key: key.as_bytes().into(), hold }
    };
    single::load(&mut server, &[note("ended", 600), note("held", 10)]);
    server.step(NOW, Event::ApplyEnd(server.at(0, b"ended"), None));
    server.step(NOW, Event::Protocol(ProtocolEvent::FilesLoaded));
    assert_eq!(written(&server).gap_ms, 20 * MINUTE_MS);
}
