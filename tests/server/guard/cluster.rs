//! In a cluster, a guarded command can use only keys in the same slot as the lock.

use super::alone_and_beside;
use crate::support::Transcript;
use crate::support::cluster::{alone_with, migrate, open, two_with};

#[test]
fn all_keys_must_be_in_the_slot_of_the_lock() {
    alone_and_beside(|settings| {
        let (server, _client) = alone_with(settings);
        let mut at = Transcript::on(server);
        at.check(
            "
            LOCK.ACQUIRE {job}k alice 60000                 -> t1
            LOCK.GUARD {job}k t1 MSET {job}a 1 {job}b 2     -> OK
            LOCK.GUARD {job}k t1 SET other x                -> CROSSSLOT...
            LOCK.GUARD {job}k t1 MSET {job}a 3 other 4      -> CROSSSLOT...
            LOCK.GUARD {job}k t1 RENAME {job}a other        -> CROSSSLOT...
            LOCK.GUARD {job}k t1 SORT {job}l STORE by STORE other -> CROSSSLOT...
            LOCK.GUARD {job}k t1 MGET {job}a {job}none      -> [1, nil]
            LOCK.GUARD {job}k t1 GET other                  -> CROSSSLOT...
            LOCK.GUARD {job}k t1 MGET {job}a other          -> CROSSSLOT...
            LOCK.GUARD {job}k t1 ZUNION 2 {job}z other      -> CROSSSLOT...
            LOCK.GUARD {job}k t1 XINFO STREAM other         -> CROSSSLOT...
            LOCK.GUARD {job}k t1 MEMORY USAGE other         -> CROSSSLOT...
            DBSIZE                                          -> 3
            GET {job}a                                      -> 1
            ",
        );
        at.server.assert_healthy();
    });
}

/// While a slot migrates, a missing key may already be on the target server.
#[test]
fn in_a_migrating_slot_a_missing_key_means_try_again() {
    alone_and_beside(|settings| {
        let (one, other) = two_with(settings);
        let slot = one.client().number("CLUSTER KEYSLOT {job}k") as u32;
        let mut at = Transcript::on(one);
        at.check("LOCK.ACQUIRE {job}k alice 60000 -> t1");
        at.check("SET {job}here x");
        open(slot, &mut at.client, &mut other.client());
        at.check(
            "
            LOCK.GUARD {job}k t1 SET {job}here y        -> OK
            LOCK.GUARD {job}k t1 SET {job}missing y     -> TRYAGAIN...
            LOCK.GUARD {job}k t1 GET {job}here          -> y
            LOCK.GUARD {job}k t1 GET {job}missing       -> TRYAGAIN...
            CONFIG SET maxmemory 1
            LOCK.GUARD {job}k t1 GET {job}here          -> y
            LOCK.GUARD {job}k t1 GET {job}missing       -> TRYAGAIN...
            ",
        );
        at.server.assert_healthy();
    });
}

/// The reply nil would make the holder overwrite the data.
#[test]
fn the_target_of_a_migration_does_not_deny_a_key_that_is_still_on_the_source() {
    let (source, target) = two_with(&[]);
    let mut client = source.client();
    let slot = client.number("CLUSTER KEYSLOT {job}k") as u32;
    let token = client.acquired("{job}k", "alice", 60_000);
    client.say("SET {job}data 100");
    open(slot, &mut client, &mut target.client());
    migrate("{job}k", &mut client, &target);
    let mut at = Transcript::on(target);
    let read = format!("LOCK.GUARD {{job}}k {token} GET {{job}}data");
    for limit in ["1", "0"] {
        at.check(&format!("CONFIG SET maxmemory {limit}\nASKING\n{read} -> TRYAGAIN..."));
    }
    migrate("{job}data", &mut client, &at.server);
    at.check(&format!("ASKING\n{read} -> 100"));
}
