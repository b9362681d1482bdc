//! Redis 8.4 and newer can migrate a whole slot with CLUSTER MIGRATION IMPORT. Afterwards, the old
//! server deletes the keys of the slot, in most cases without informing modules about each key.

use super::slot_move::SLOT;
use crate::support::cluster::two;
use crate::support::{Waiter, eventually};
use redis::Value;

#[test]
fn the_old_server_keeps_no_locks_of_a_migrated_slot() {
    // The setting of the old server decides how it deletes the keys: in the background, one by one,
    // or only after the migration.
    for setting in ["PING", "CLIENT TRACKING ON", "DEBUG ASM-TRIM-METHOD none 0"] {
        let (mut one, mut other) = two();
        let mut on_one = one.client();
        let mut on_other = other.client();
        if on_other.try_call(&["CLUSTER", "MIGRATION", "STATUS", "ALL"]).is_err() {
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
