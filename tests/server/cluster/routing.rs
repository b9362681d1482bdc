//! In a cluster, commands for several keys run only where all their keys are.

use super::slot_move::SLOT;
use crate::support::cluster::{agree, give, is_ready, migrate, node, open, two};
use crate::support::{Transcript, eventually};

#[test]
fn commands_for_several_keys_run_only_where_all_their_keys_are() {
    let server = node();
    // The key `one` is in slot 9084, and `two` is in slot 2127.
    let mut client = server.client();
    client.say("CLUSTER ADDSLOTSRANGE 0 8000");
    eventually("the cluster is ready", || is_ready(&mut client));
    let mut at = Transcript::on(server);
    at.check(
        "
        LOCK.MACQUIRE 1 one me 10000                    -> CLUSTERDOWN...
        LOCK.MACQUIRE 2 {two}a one me 10000             -> CROSSSLOT...
        LOCK.MACQUIRE 2 {two}a {two}b me 10000          -> t1
        LOCK.MEXTEND 2 {two}a one me 10000              -> CROSSSLOT...
        LOCK.MRELEASE 2 {two}a one me                   -> CROSSSLOT...
        LOCK.MRELEASE 2 {two}a {two}b me                -> 1
        COMMAND GETKEYS LOCK.MACQUIRE 2 a b me 10000    -> [a, b]
        LOCK.MACQUIRE 99 {two}a {two}b                  -> ERR ...
        LOCK.MACQUIRE -1 {two}a me 10000                -> ERR ...
        ",
    );
    at.server.assert_healthy();
}

/// Redis and older versions of Valkey migrate a slot key by key.
#[test]
fn commands_for_several_keys_wait_until_all_keys_have_migrated() {
    let (one, other) = two();
    let mut here = Transcript::on(one);
    let mut there = Transcript::on(other);
    here.check("LOCK.MACQUIRE 2 {foo}a {foo}b alice 60000   -> t1");
    agree(&mut here.client, &mut there.client);
    open(SLOT, &mut here.client, &mut there.client);
    here.check("LOCK.MEXTEND 2 {foo}a {foo}b alice 60000    -> 1");
    migrate("{foo}b", &mut here.client, &there.server);
    here.check(
        "
        LOCK.MACQUIRE 2 {foo}a {foo}b alice 60000   -> TRYAGAIN...
        LOCK.MEXTEND 2 {foo}a {foo}b alice 60000    -> TRYAGAIN...
        LOCK.MRELEASE 2 {foo}a {foo}b alice         -> TRYAGAIN...
        LOCK.MEXTEND 1 {foo}a alice 60000           -> 1
        LOCK.MACQUIRE 2 {foo}c {foo}d alice 60000   -> ASK...
        ",
    );
    there.check(
        "
        ASKING                                      -> OK
        LOCK.MACQUIRE 2 {foo}b {foo}a alice 60000   -> TRYAGAIN...
        ASKING                                      -> OK
        LOCK.MACQUIRE 2 {foo}c {foo}d alice 60000   -> TRYAGAIN...
        ASKING                                      -> OK
        LOCK.MRELEASE 2 {foo}b {foo}a alice         -> TRYAGAIN...
        ASKING                                      -> OK
        LOCK.MEXTEND 1 {foo}b alice 60000           -> 1
        ",
    );
    migrate("{foo}a", &mut here.client, &there.server);
    give(SLOT, &mut here.client, &mut there.client);
    there.check("LOCK.MRELEASE 2 {foo}a {foo}b alice        -> 1");
    here.server.assert_healthy();
    there.server.assert_healthy();
}
