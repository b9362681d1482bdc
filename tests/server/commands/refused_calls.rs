//! Locks must work even if the server refuses a command that the module calls. The server refuses a
//! module's call if the command was renamed, the user lacks permission, or memory is full.

use crate::support::{Server, Transcript, check_with, cluster, eventually, replica_of};

/// The life cycle of a lock: grant, extension, guarded command, hand-over, release and expiry.
const LIFE: &str = "
    LOCK.ACQUIRE k alice 60000                      -> t1
    bob: LOCK.ACQUIRE k bob 60000 BLOCK 0           -> waits
    LOCK.EXTEND k alice 60000                       -> 1
    LOCK.GUARD k t1 HSET hash field x               -> 1
    LOCK.RELEASE k alice                            -> 1
    bob:                                            -> t2
    carol: LOCK.ACQUIRE k carol 60000 BLOCK 20      -> nil
    LOCK.RELEASE k bob                              -> 1
    LOCK.ACQUIRE k bob 20 SESSION COOLDOWN 20       -> t3
    dave: LOCK.ACQUIRE k dave 60000 BLOCK 0         -> t4
    LOCK.INFO k
    LOCK.RELEASE k dave                             -> 1
    EXISTS k                                        -> 0
";

#[test]
fn locks_work_on_a_server_with_renamed_commands() {
    let commands =
        ["CONFIG", "COMMAND", "INFO", "DEL", "CLUSTER", "MEMORY", "ACL", "PUBLISH", "TIME"];
    let renamed = commands.map(|command| format!("rename-command {command} \"\""));
    let mut settings: Vec<&str> = renamed.iter().map(String::as_str).collect();
    check_with(&settings, LIFE);
    settings.push("redislock.quarantine yes");
    settings.push("redislock.max-ttl-ms 60000");
    // Without CONFIG, the module cannot read `min-replicas-max-lag`, so it uses the default.
    let master = Server::start();
    let mut at = Transcript::on(Server::with(&settings));
    at.check(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    at.check(
        "
        REPLICAOF NO ONE
        LOCK.ACQUIRE k alice 60000  -> QUARANTINE...
        ",
    );
    at.server.assert_healthy();
}

/// The module itself runs as the default user, but must not depend on the permissions of that user.
#[test]
fn locks_work_even_if_the_default_user_has_no_permissions() {
    let mut at = Transcript::start();
    let users = ["", "bob", "carol", "dave"];
    at.check("ACL SETUSER app on nopass ~* +@all");
    for user in users {
        at.call(user, "AUTH app x");
    }
    at.client.say("AUTH app x");
    at.check("ACL SETUSER default off resetkeys -@all");
    at.check(LIFE);
}

/// After a script has accessed keys in two slots, Valkey 9.1 rejects every `RedisModule_Call` with
/// a key.
#[test]
fn a_script_with_keys_in_two_slots_does_no_harm() {
    let (server, _client) = cluster::alone();
    let mut at = Transcript::on(server);
    for number in 0..20 {
        at.forget_tokens();
        at.check(&format!(
            "
            EVAL \"return redis.pcall('MSET', KEYS[1], '1', 'other', '1')\" 1 {{a}}k   -> ...
            LOCK.MACQUIRE 2 {{{number}}}i {{{number}}}j alice 60000 -> u1
            LOCK.ACQUIRE {{{number}}}k alice 60000              -> t1
            bob: LOCK.ACQUIRE {{{number}}}k bob 50 BLOCK 5000   -> waits
            "
        ));
        let guarded = at.call("", &format!("LOCK.GUARD {{{number}}}k t1 SET {{{number}}}x 1"));
        assert!(guarded == "OK" || guarded.starts_with("TRYAGAIN"), "{guarded}");
        at.check(&format!("LOCK.RELEASE {{{number}}}k alice -> 1"));
        let granted = at.call("bob", "");
        assert!(granted.parse::<i64>().is_ok() || granted.starts_with("TRYAGAIN"), "{granted}");
    }
    at.server.assert_healthy();
}

/// The server uses diskless loading only if all modules support it.
#[test]
fn replicas_may_load_without_a_disk() {
    let master = Server::with(&["repl-diskless-sync yes", "repl-diskless-sync-delay 0"]);
    let mut client = master.client();
    client.acquired("k", "alice", 60_000);
    let replica = replica_of(&master, &["repl-diskless-load swapdb"]);
    assert!(!replica.log().contains("kipping diskless-load"), "{}", replica.log());
    let expected = client.text("DEBUG DIGEST");
    let mut on_replica = replica.client();
    eventually("the replica has the lock", || {
        (on_replica.text("DEBUG DIGEST") == expected).then_some(())
    });
}
