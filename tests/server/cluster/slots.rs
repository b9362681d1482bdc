//! Tests locks in a slot that migrates to another server.

use super::slot_move::{Move, SLOT};
use crate::support::cluster::{give, node, two};
use crate::support::{Client, Server, Waiter, catch_up, eventually};
use redis::Value;

fn join(server: &Server, client: &mut Client, key: &str, owner: &str) -> Waiter {
    Waiter::joins(server, client, &format!("LOCK.ACQUIRE {key} {owner} 60000 BLOCK 0"))
}

#[test]
fn locks_migrate_with_their_slot_and_waiters_must_ask_again() {
    let (mut one, mut other) = two();
    let mut on_one = one.client();
    let mut on_other = other.client();
    let held = on_one.acquired("foo", "alice", 60_000);
    let readers = ["a", "b"]
        .map(|owner| on_one.number(&format!("LOCK.ACQUIRE {{foo}}shared {owner} 60000 SHARED")));
    on_one.acquired("bar", "alice", 60_000);
    let mut moved = join(&one, &mut on_one, "foo", "bob");
    let mut stays = join(&one, &mut on_one, "bar", "bob");

    let slot = Move::begin(&one, &other);
    assert!(moved.is_silent());
    slot.end();
    let reply = moved.reply();
    assert!(reply.starts_with("-TRYAGAIN ") || reply.starts_with("-MOVED "), "{reply}");
    assert!(stays.is_silent(), "its slot has not moved");
    assert_eq!(on_one.number("DBSIZE"), 1);
    on_one.release("bar", "alice");
    stays.token();

    assert_eq!(on_other.fence("foo"), Some(held));
    assert!(readers.iter().all(|&token| on_other.is_live("{foo}shared", token)));
    assert_eq!(on_other.number("LOCK.EXTEND foo alice 60000"), 1);
    let mut again = join(&other, &mut on_other, "foo", "bob");
    assert_eq!(on_other.release("foo", "alice"), 1);
    assert!(again.token() > held);
    one.assert_healthy();
    other.assert_healthy();
}

#[test]
fn changes_during_a_migration_reach_the_new_server() {
    let (mut one, mut other) = two();
    let replica = node();
    let mut on_one = one.client();
    let mut on_other = other.client();
    let mut on_replica = replica.client();
    on_other.say(&format!("CLUSTER MEET 127.0.0.1 {}", replica.port()));
    let master = on_other.text("CLUSTER MYID");
    eventually("it becomes a replica", || {
        on_replica.try_call(&["CLUSTER", "REPLICATE", &master]).ok()
    });
    eventually("the link is up", || (on_replica.info("master_link_status") == "up").then_some(()));
    on_one.say("CONFIG SET redislock.replicate-queue yes");
    for key in ["{foo}released", "{foo}raised"] {
        on_one.acquired(key, "alice", 60_000);
    }
    let mut waiter = join(&one, &mut on_one, "{foo}released", "bob");

    let slot = Move::begin(&one, &other);
    on_one.release("{foo}released", "alice");
    on_one.say("LOCK.ACQUIRE {foo}raised bob 60000 QUEUE 60000");
    let granted = waiter.token();
    let raise = format!("LOCK.EXTEND {{foo}}raised alice 60000 RAISE {}", granted + 5);
    let raised = on_one.number(&raise);
    let mut expected = vec![("{foo}released", granted), ("{foo}raised", raised)];
    if slot.is_whole {
        // After a forced break or an expired lease, the server grants the lock in the background.
        for (key, end) in [
            ("{foo}broken", "DEL {foo}broken"),
            ("{foo}expired", "LOCK.EXTEND {foo}expired alice 50 EXACT"),
        ] {
            on_one.acquired(key, "alice", 60_000);
            let mut waiter = join(&one, &mut on_one, key, "bob");
            on_one.say(end);
            expected.push((key, waiter.token()));
        }
    }
    slot.end();
    for (key, token) in expected {
        assert_eq!(on_other.fence(key), Some(token), "{key}");
        assert_eq!(on_other.acquire(key, "carol", 1_000), None, "{key}");
    }
    catch_up(&mut on_other, &mut on_replica);
    assert_eq!(on_replica.text("DEBUG DIGEST"), on_other.text("DEBUG DIGEST"));
    eventually("the replica knows no positions of the old master", || {
        (on_replica.info("redislock_queued") == "0").then_some(())
    });
    one.assert_healthy();
    other.assert_healthy();
}

#[test]
fn a_cancelled_migration_leaves_no_lock_behind() {
    let (mut one, mut other) = two();
    let mut on_one = one.client();
    let mut on_other = other.client();
    on_one.acquired("foo", "alice", 60_000);
    on_one.acquired("{foo}freed", "alice", 60_000);
    let mut waiter = join(&one, &mut on_one, "foo", "bob");
    Move::begin(&one, &other).cancel();
    assert_eq!(on_other.number("DBSIZE"), 0);
    assert!(waiter.is_silent(), "it still waits");
    on_one.release("foo", "alice");
    let token = waiter.token();
    on_one.release("{foo}freed", "alice");
    // The second migration must not restore locks that the cancelled migration has copied.
    Move::begin(&one, &other).end();
    assert_eq!(on_other.fence("foo"), Some(token));
    assert_eq!(on_other.fence("{foo}freed"), None);
    one.assert_healthy();
    other.assert_healthy();
}

#[test]
fn tokens_rise_when_a_slot_goes_back_and_forth() {
    let (mut one, mut other) = two();
    // The second server keeps one slot throughout the test, because a master without slots would
    // become a replica.
    give(SLOT + 1, &mut one.client(), &mut other.client());
    let mut last = 0;
    for turn in 0..6 {
        let (from, to) = if turn % 2 == 0 { (&one, &other) } else { (&other, &one) };
        let mut client = from.client();
        for _ in 0..3 {
            let token = client.acquired("foo", "alice", 60_000);
            assert!(token > last, "turn {turn}: {token} after {last}");
            last = token;
            client.release("foo", "alice");
        }
        Move::begin(from, to).end();
    }
    one.assert_healthy();
    other.assert_healthy();
}

/// Redis 8.4 and newer can migrate a whole slot with CLUSTER MIGRATION IMPORT. Afterwards, the old
/// server deletes the keys of the slot, in most cases without informing modules about each key.
#[test]
fn the_old_server_keeps_no_locks_of_a_migrated_slot() {
    // The setting of the old server decides how it deletes the keys: in the background, one by one,
    // or only after the migration.
    for setting in ["PING", "CLIENT TRACKING ON", "DEBUG ASM-TRIM-METHOD none 0"] {
        let (mut one, mut other) = two();
        let mut on_one = one.client();
        let mut on_other = other.client();
        if !other.version().imports_whole_slots() {
            return;
        }
        on_one.say(setting);
        for key in 0..100 {
            on_one.say(&format!("LOCK.ACQUIRE {{foo}}{key} alice {} COOLDOWN 60000", 500 + key));
        }
        let token = on_one.acquired("foo", "alice", 60_000);
        let mut waiter = Waiter::joins(&one, &mut on_one, "LOCK.ACQUIRE foo bob 60000 BLOCK 0");

        on_other.say(&format!("CLUSTER MIGRATION IMPORT {SLOT} {SLOT}"));
        eventually("the slot has migrated, and the short leases have expired", || {
            (on_other.try_call(&["LOCK.FENCE", "{foo}99"]) == Ok(Value::Nil)).then_some(())
        });
        on_one.say("DEBUG ASM-TRIM-METHOD default 0");
        let reply = waiter.reply();
        assert!(reply.starts_with("-TRYAGAIN "), "{setting}: {reply}");
        eventually("the old server has no locks", || {
            (on_one.info("redislock_locks") == "0").then_some(())
        });
        assert_eq!(on_one.number("DBSIZE"), 0, "{setting}");
        assert_eq!(on_other.fence("foo"), Some(token));
        one.assert_healthy();
        other.assert_healthy();
    }
}
