//! Confirmed grants in a cluster with two shards.

use super::group::{CLUSTER, Node, join, meet};
use super::large_writes::check_beside_large_writes;
use super::reasons::{OTHER_GROUP, assert_long_doubt};
use super::{assert_kept, shut_down};
use crate::support::cluster::{give, is_ready, open, state_of_move};
use crate::support::{Server, Stream, catch_up, eventually};

/// A lock in the slot of the channel's keys.
const KEY: &str = "{redislock}k";

/// A master with two replicas, all slots and a lock, and a master with one replica and no slots.
struct Shards {
    source: [Node; 3],
    target: Node,
    replica: Node,
    slot: u32,
    token: i64,
}

impl Shards {
    fn start() -> Self {
        let mut source = [(); 3].map(|()| Node::with(&CLUSTER));
        let [mut target, mut replica] = [(); 2].map(|()| Node::with(&CLUSTER));
        source[0].admin.say("CLUSTER ADDSLOTSRANGE 0 16383");
        meet(&mut Vec::from_iter(source.iter_mut().chain([&mut target, &mut replica])));
        // Without a gap, two servers are enough to end a doubt.
        [&mut target, &mut replica].into_iter().for_each(Node::end_gap);
        replica.follow(&mut target);
        join(&mut source);
        target.is_ready();
        target.assert_no_trace();
        replica.assert_no_trace();
        let slot = source[0].admin.number(&format!("CLUSTER KEYSLOT {KEY}")) as u32;
        let token = source[0].acquired(KEY, "alice");
        Self { source, target, replica, slot, token }
    }

    /// Makes both masters ask, and waits until the answers have ended their doubts.
    fn ask(&mut self) {
        for master in [&mut self.source[0], &mut self.target] {
            let mut stream = Stream::of(master.server.port());
            eventually("a question", || {
                stream.command().contains(&b"RECOVER".into()).then_some(())
            });
            master.is_ready();
        }
    }

    fn assert_arrived(&mut self) {
        eventually("the target has the lock", || {
            let token = self.target.admin.try_call(&["LOCK.FENCE", KEY]);
            (token == Ok(redis::Value::Int(self.token))).then_some(())
        });
    }

    /// Repeats MIGRATE, because the target refuses a lock while the report of its replica is late.
    fn migrate_lock(&mut self) {
        let port = self.target.server.port();
        self.source[0].admin.insist(&format!("MIGRATE 127.0.0.1 {port} {KEY} 0 60000"));
    }

    /// Migrates the lock, but leaves the migration of its slot open.
    fn import_lock(&mut self) {
        open(self.slot, &mut self.source[0].admin, &mut self.target.admin);
        self.migrate_lock();
        catch_up(&mut self.target.admin, &mut self.replica.admin);
    }

    /// Restarts the target, which then has only notes, and waits until it has dealt with them.
    fn restart_target(&mut self) {
        shut_down(&mut self.target.server);
        self.target.start_again();
        self.target.is_ready();
    }

    fn cut_off_target(&mut self) {
        self.replica.server.signal("STOP");
        self.target.reaches("redislock_one_holder", "no replica");
    }
}

#[test]
fn a_master_takes_over_a_lock_only_while_a_replica_reports() {
    let mut it = Shards::start();
    open(it.slot, &mut it.source[0].admin, &mut it.target.admin);
    it.ask();
    it.cut_off_target();
    let port = it.target.server.port();
    it.source[0].admin.error_of(&format!("MIGRATE 127.0.0.1 {port} {KEY} 0 60000"));
    assert_eq!(it.source[0].admin.fence(KEY), Some(it.token));
    assert_eq!(it.target.admin.info("redislock_locks"), "0");
    assert!(it.target.server.log().contains("no replica has reported"));

    it.replica.server.signal("CONT");
    it.target.is_ready();
    it.migrate_lock();
    give(it.slot, &mut it.source[0].admin, &mut it.target.admin);
    it.assert_arrived();
    // Another master has the slot of the channel's keys now.
    it.ask();
    it.source.iter_mut().skip(1).for_each(Node::assert_no_trace);
}

/// Redis continues an atomic migration after a failed command, so refusing a command would lose the
/// lock.
#[test]
fn an_atomic_migration_survives_questions_requests_for_reports_and_a_silent_replica() {
    let version = Server::start().version();
    if !version.exports_whole_slots() && !version.imports_whole_slots() {
        return eprintln!("skipped: this server migrates only single keys");
    }
    let mut it = Shards::start();
    let slot = it.slot;
    let name = it.target.admin.text("CLUSTER MYID");
    eventually("the cluster is up", || is_ready(&mut it.target.admin));
    it.cut_off_target();
    // The source stops before it hands over the slot, and forwards its commands to the target.
    let source = &mut it.source[0].admin;
    let target = &mut it.target.admin;
    if version.exports_whole_slots() {
        source.say("DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
        source.say(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {name}"));
        eventually("it forwards", || (state_of_move(source) == "waiting-to-pause").then_some(()));
    } else {
        source.say("DEBUG ASM-FAILPOINT migrate-main-channel handoff-prep");
        target.say(&format!("CLUSTER MIGRATION IMPORT {slot} {slot}"));
    }
    it.target.reaches("redislock_locks", "1");
    it.replica.server.signal("CONT");
    it.ask();
    // The check pauses the clients, which makes Redis start its migration again.
    if version.exports_whole_slots() {
        let [master, replicas @ ..] = it.source.each_ref().map(|node| &node.server);
        check_beside_large_writes(master, replicas, "redislock");
    }
    match version.exports_whole_slots() {
        true => it.source[0].admin.say("DEBUG SLOTMIGRATION PREVENT-PAUSE 0"),
        false => it.source[0].admin.call(&["DEBUG", "ASM-FAILPOINT", "", ""]),
    };
    it.assert_arrived();
    it.ask();
    it.source.iter_mut().chain([&mut it.replica]).for_each(Node::assert_no_trace);
    assert!(!it.target.server.log().contains("CRITICAL"));
}

/// The source no longer has the lock, and the slot does not belong to the target yet.
#[test]
fn a_master_that_restarts_while_it_imports_a_slot_keeps_the_locks_of_that_slot() {
    let mut shards = Shards::start();
    shards.import_lock();
    shards.restart_target();
    let source = &mut shards.source[0];
    let target = &mut shards.target;
    assert_eq!(target.admin.info("redislock_locks"), "1");
    give(shards.slot, &mut source.admin, &mut target.admin);
    assert_kept(&mut target.admin, KEY, shards.token);
}

#[test]
fn a_master_drops_the_notes_of_a_slot_that_it_neither_serves_nor_imports() {
    let mut shards = Shards::start();
    shards.import_lock();
    shards.target.admin.say(&format!("CLUSTER SETSLOT {} STABLE", shards.slot));
    shards.restart_target();
    assert_eq!(shards.target.admin.info("redislock_locks"), "0");
}

#[test]
fn a_replica_of_another_shard_does_not_count() {
    let mut shards = Shards::start();
    let [old, new, member] = &mut shards.source;
    let stranger = &mut shards.replica;
    old.leave_behind(new);
    let token = old.acquired("k", "alice");
    member.server.signal("STOP");
    old.server.kill();
    new.server.signal("CONT");
    new.take_over(member);
    let words = ["CLUSTER", "REPLICATE", &new.admin.text("CLUSTER MYID")];
    eventually("the stranger knows the new master", || stranger.admin.try_call(&words).ok());
    assert_long_doubt(&new.server, &stranger.server, OTHER_GROUP);
    member.server.signal("CONT");
    new.is_ready();
    assert_kept(&mut new.admin, "k", token);
}
