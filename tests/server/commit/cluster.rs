//! In a cluster, a commit runs only if this server will serve all of its commands.

use crate::support::Transcript;
use crate::support::cluster::{alone, give, migrate, open, two, wait_for_health};

#[test]
fn all_keys_must_be_in_the_slot_of_the_lock() {
    let (server, _client) = alone();
    let mut at = Transcript::on(server);
    at.check(
        "
        LOCK.ACQUIRE {job}k alice 60000                                 -> t1
        LOCK.COMMIT {job}k t1 2 INCR {job}a 2 INCR other                -> CROSSSLOT LOCK.COMMIT has run nothing: the keys of command 2 don't hash to the same slot as the lock
        LOCK.COMMIT {job}k t1 2 INCR {job}a 3 MGET {job}a other         -> CROSSSLOT...
        LOCK.COMMIT {job}k t1 2 INCR {job}a 4 SORT {job}l STORE other   -> CROSSSLOT...
        LOCK.COMMIT {job}k t1 2 INCR {job}a 2 INCR {job}b               -> [1, 1]
        ",
    );
    at.server.assert_healthy();
}

/// Without the check, the server would run DEL, and then refuse SET for its missing key.
#[test]
fn no_commit_runs_on_either_side_of_an_open_slot() {
    let (source, target) = two();
    // Under valgrind, a node can be silent for longer than the usual node timeout.
    let mut clients = [source.client(), target.client()];
    for client in &mut clients {
        client.say("CONFIG SET cluster-node-timeout 600000");
    }
    wait_for_health(&mut clients);
    let [mut from, mut to] = clients;
    let slot = from.number("CLUSTER KEYSLOT {job}k") as u32;
    let token = from.acquired("{job}k", "alice", 600_000);
    from.say("SET {job}n 1");
    let commit = format!("LOCK.COMMIT {{job}}k {token} 2 DEL {{job}}n 3 SET {{job}}n 2");

    open(slot, &mut from, &mut to);
    assert!(from.error_of(&commit).starts_with("TRYAGAIN "));
    let releasing = format!("LOCK.COMMIT {{job}}k {token} RELEASE 2 INCR {{job}}n");
    assert!(from.error_of(&releasing).starts_with("TRYAGAIN "));
    for key in ["{job}k", "{job}n"] {
        migrate(key, &mut from, &target);
    }
    assert!(from.error_of(&commit).starts_with("ASK "));
    to.say("ASKING");
    assert!(to.error_of(&commit).starts_with("TRYAGAIN "));

    give(slot, &mut from, &mut to);
    assert_eq!(to.text("GET {job}n"), "1");
    to.say(&commit);
    assert_eq!(to.text("GET {job}n"), "2");
}
