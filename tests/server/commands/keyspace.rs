//! A lock as a key: its type, its size, and how COPY, DUMP and RESTORE treat it.

use crate::support::{Server, Transcript, eventually, replica_of};

#[test]
fn memory_usage_counts_the_owner() {
    let server = Server::start();
    let mut client = server.client();
    client.acquired("short", "alice", 60_000);
    client.acquired("long", &"o".repeat(512), 60_000);
    let [short, long] = ["short", "long"].map(|key| client.number(&format!("MEMORY USAGE {key}")));
    assert!(short > 0 && long >= short + 500, "{short} and {long} bytes");
}

#[test]
fn migrate_keeps_the_holder() {
    let mut other = Transcript::start();
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE k alice 60000 -> t1");
    at.check(&format!("MIGRATE 127.0.0.1 {} k 0 20000 -> OK", other.server.port()));
    at.check("EXISTS k -> 0");
    let token = at.token("t1");
    other.check(&format!(
        "
        LOCK.FENCE k                    -> {token}
        LOCK.ACQUIRE k bob 60000        -> nil
        LOCK.RELEASE k alice            -> 1
        "
    ));
}

#[test]
fn restore_keeps_the_holder() {
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE k alice 60000 COOLDOWN 5000 -> t1");
    let dump = at.client.bytes(&["DUMP", "k"]);
    let restore = |at: &mut Transcript, options: &[&str]| {
        let mut words = vec![&b"RESTORE"[..], b"k", b"0", &dump];
        words.extend(options.iter().map(|option| option.as_bytes()));
        at.client.try_call(&words).map_err(|error| error.code().map(str::to_owned))
    };
    assert_eq!(restore(&mut at, &[]), Err(Some("BUSYKEY".into())));
    at.check("LOCK.RELEASE k alice -> 1");
    assert!(restore(&mut at, &[]).is_ok());
    at.check(
        "
        LOCK.FENCE k t1                 -> 1
        LOCK.ACQUIRE k bob 60000        -> nil
        LOCK.RELEASE k alice            -> 1
        LOCK.ACQUIRE k bob 60000        -> t2
        ",
    );
    assert!(restore(&mut at, &["REPLACE"]).is_ok());
    at.check(
        "
        LOCK.FENCE k t2                 -> 0
        LOCK.FENCE k t1                 -> 1
        LOCK.EXTEND k alice 60000       -> 1
        LOCK.RELEASE k alice            -> 1
        LOCK.ACQUIRE k carol 60000      -> t3
        ",
    );
    at.server.assert_healthy();
}

/// After a restart, new tokens can be further ahead of the clock than RAISE allows, but RESTORE
/// must accept them.
#[test]
fn restore_accepts_tokens_that_follow_a_raised_one() {
    // RAISE accepts a token that is up to one hour ahead of the clock. The first token of a server
    // is two seconds ahead of the clock, which leaves 3,598 seconds for RAISE.
    const ALMOST_AN_HOUR: i64 = 3_598_000 * 8 * 512;
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE k alice 60000 -> t1");
    let raised = at.token("t1") + ALMOST_AN_HOUR;
    at.check(&format!("LOCK.EXTEND k alice 60000 RAISE {raised} -> {raised}"));
    at.check(
        "
        DEBUG RELOAD
        LOCK.RELEASE k alice            -> 1
        LOCK.ACQUIRE k alice 60000      -> t2
        ",
    );
    assert!(at.token("t2") > raised);
    let dump = at.client.bytes(&["DUMP", "k"]);
    at.client.call(&[&b"RESTORE"[..], b"k", b"0", &dump, b"REPLACE"]);
    at.check("LOCK.FENCE k -> t2");
}

/// If a module subscribes to keyspace events, Valkey 8.1 replicates COPY and MOVE to the wrong
/// database.
#[test]
fn copies_and_moves_of_other_keys_reach_replicas_in_their_database() {
    let master = Server::start();
    let replica = replica_of(&master, &[]);
    Transcript::on(master).check(
        "
        SET string x
        COPY string copy DB 1   -> 1
        SET moved x
        MOVE moved 1            -> 1
        SET after x
        WAIT 1 20000            -> 1
        ",
    );
    Transcript::on(replica).check(
        "
        MGET string moved after -> [x, nil, x]
        SELECT 1
        MGET copy moved after   -> [x, x, nil]
        ",
    );
}

/// RESTORE with an expiry in the past creates no key, so the module must also discard the lock.
#[test]
fn a_restore_that_has_expired_leaves_nothing() {
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE k alice 60000 -> t1");
    let dump = at.client.bytes(&["DUMP", "k"]);
    for number in 0..50 {
        let key = format!("k{number}");
        at.client.call(&[&b"RESTORE"[..], key.as_bytes(), b"1", &dump, b"ABSTTL"]);
    }
    at.check(
        "
        DBSIZE              -> 1
        DEL k               -> 1
        ",
    );
    eventually("no lock is left", || (at.client.info("redislock_locks") == "0").then_some(()));
}
