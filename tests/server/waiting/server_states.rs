//! While the server refuses writes, it grants no locks, and the waiters keep their order.

use crate::support::{Server, Transcript, Waiter, eventually, now, replica_of};

/// `alice` holds the lock until her connection closes. `bob` waits for at most ten seconds, and
/// `carol` waits without a timeout.
const QUEUE: &str = "
    alice: LOCK.ACQUIRE k alice 60000 SESSION   -> t1
    bob: LOCK.ACQUIRE k bob 60000 BLOCK 10000   -> waits
    carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
";

/// Frees the lock while the server refuses writes. `bob` must get an error that says why the server
/// refuses writes. `carol` must be granted the lock as soon as the server accepts writes again.
fn check_refused(at: &mut Transcript, begin: &str, end: &str, error: &str) {
    at.check(QUEUE);
    at.check(begin);
    at.check(&format!(
        "
        ECHO x
        alice: CLOSE
        bob:                    -> {error}...
        carol: PING             -> waits
        {end}
        carol:                  -> t2
        "
    ));
    at.server.assert_healthy();
}

#[test]
fn nothing_is_granted_while_there_are_too_few_replicas() {
    let begin = "CONFIG SET min-replicas-to-write 1";
    let end = "CONFIG SET min-replicas-to-write 0";
    check_refused(&mut Transcript::start(), begin, end, "NOREPLICAS");
}

#[test]
fn nothing_is_granted_while_memory_is_full() {
    let begin = "CONFIG SET maxmemory 1";
    let end = "CONFIG SET maxmemory 0";
    check_refused(&mut Transcript::start(), begin, end, "OOM");
}

/// The server updates its out-of-memory state only before each command, so the state is outdated
/// after DEL.
#[test]
fn a_lock_is_handed_over_after_the_last_command_has_freed_memory() {
    let mut at = Transcript::start();
    at.check("SETRANGE big 10000000 x => 10000001");
    let used: u64 = at.client.info("used_memory").parse().expect("bytes");
    at.check(&format!(
        "
        LOCK.ACQUIRE k alice 60000               -> t1
        bob: LOCK.ACQUIRE k bob 60000 BLOCK 0    -> waits
        LOCK.EXTEND k alice 300 EXACT            -> 1
        CONFIG SET maxmemory {}
        DEL big                                 -> 1
        bob:                                    -> t2
        ",
        used - 5_000_000
    ));
}

#[test]
fn nothing_is_granted_while_snapshots_fail() {
    let mut at = Transcript::with(&["save 3600 1", "enable-protected-configs yes"]);
    // A directory with the name of the RDB file makes the snapshot fail, as a full disk would.
    std::fs::create_dir(at.server.directory().join("nowhere.rdb")).expect("a directory");
    at.check(
        "
        CONFIG SET dbfilename nowhere.rdb
        CONFIG SET stop-writes-on-bgsave-error no
        SET string x
        BGSAVE
        ",
    );
    eventually("the snapshot fails", || {
        (at.client.info("rdb_last_bgsave_status") == "err").then_some(())
    });
    let set = |value| format!("CONFIG SET stop-writes-on-bgsave-error {value}");
    check_refused(&mut at, &set("yes"), &set("no"), "MISCONF");
}

#[test]
fn a_lease_that_expires_during_a_pause_is_handed_over_afterwards() {
    for mode in ["WRITE", "ALL"] {
        let mut at = Transcript::start();
        at.check(
            "
            LOCK.ACQUIRE k alice 60000                  -> t1
            bob: LOCK.ACQUIRE k bob 60000 BLOCK 0       -> waits
            ",
        );
        let paused = now();
        at.check(&format!(
            "
            MULTI
            LOCK.EXTEND k alice 100 EXACT           -> QUEUED
            CLIENT PAUSE 1000 {mode}                -> QUEUED
            EXEC                                    -> [1, OK]
            bob:                                    -> t2
            "
        ));
        assert!(paused.elapsed().as_millis() >= 1_000, "{mode}");
        at.server.assert_healthy();
    }
}

#[test]
fn waiters_get_a_reply_when_their_server_hands_over_to_its_replica() {
    let mut master = Server::start();
    let mut replica = replica_of(&master, &[]);
    let mut on_master = master.client();
    let mut on_replica = replica.client();
    on_master.acquired("k", "alice", 100);
    let ask = |number| Waiter::asks(&master, &format!("LOCK.ACQUIRE k w{number} 20 BLOCK 0"));
    let mut waiters: Vec<Waiter> = (0..20).map(ask).collect();
    on_master.say("FAILOVER TIMEOUT 20000");
    let mut last = 0;
    for waiter in &mut waiters {
        let reply = waiter.reply();
        match reply.strip_prefix(':') {
            Some(token) => last = last.max(token.parse().expect("a token")),
            // With I/O threads, a request can arrive after the server has become a replica.
            None => {
                let errors = ["-UNBLOCKED ", "-READONLY "];
                assert!(errors.iter().any(|error| reply.starts_with(error)), "{reply}");
            }
        }
    }
    let token = eventually("the replica grants the lock", || {
        let reply = on_replica.try_call(&["LOCK.ACQUIRE", "k", "new", "60000"]).ok()?;
        if let redis::Value::Int(token) = reply { Some(token) } else { None }
    });
    assert!(token > last, "{token} is not above {last}");
    master.assert_healthy();
    replica.assert_healthy();
}
