//! Tests clients that wait for a lock while its slot migrates key by key, or while no server serves
//! the slot.

use super::slot_move::SLOT;
use crate::support::Waiter;
use crate::support::cluster::{alone, give, migrate, open, two};

const REQUEST: &str = "LOCK.ACQUIRE foo waiter 60000 BLOCK 0";

/// Checks that the waiter gets a TRYAGAIN error.
fn is_told_to_ask_again(waiter: &mut Waiter) {
    let reply = waiter.reply();
    assert!(reply.starts_with("-TRYAGAIN "), "{reply}");
}

#[test]
fn a_lock_is_granted_only_where_its_key_is() {
    let (mut one, mut other) = two();
    let mut on_one = one.client();
    let mut on_other = other.client();
    let token = on_one.acquired("foo", "holder", 60_000);
    let mut first = Waiter::joins(&one, &mut on_one, "LOCK.ACQUIRE foo first 60000 BLOCK 0");
    let mut here = Waiter::joins(&one, &mut on_one, REQUEST);
    open(SLOT, &mut on_one, &mut on_other);
    on_one.release("foo", "holder");
    assert!(first.token() > token, "the key is still here");

    migrate("foo", &mut on_one, &other);
    is_told_to_ask_again(&mut here);
    let mut there = Waiter::asks(&other, "ASKING");
    assert_eq!(there.reply(), "+OK");
    there.waits(&mut on_other, REQUEST);
    give(SLOT, &mut on_one, &mut on_other);
    assert_eq!(on_other.release("foo", "first"), 1);
    assert!(there.token() > token);
    one.assert_healthy();
    other.assert_healthy();
}

#[test]
fn a_lock_is_not_granted_while_its_slot_has_no_server() {
    let (mut server, mut client) = alone();
    client.acquired("foo", "holder", 60_000);
    let mut waiter = Waiter::joins(&server, &mut client, REQUEST);
    client.say(&format!("CLUSTER DELSLOTS {SLOT}"));
    client.say("FLUSHALL");
    is_told_to_ask_again(&mut waiter);
    client.say(&format!("CLUSTER ADDSLOTS {SLOT}"));
    waiter.say(REQUEST);
    waiter.token();
    server.assert_healthy();
}
