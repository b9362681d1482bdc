//! With `redislock.replicate-queue yes`, the wait queue survives a failover or a restart.

use crate::durability::aof_file::{append, rewrite};
use crate::support::{Server, Transcript, catch_up, eventually, replica_of};

const YES: &str = "redislock.replicate-queue yes";

/// Alice holds `k`. Bob, Carol, Dave and Eve wait for `k`, in this order. Eve joins last, because
/// the server can propagate a departure after its reply, but always before the next join.
const WAITERS: &str = "
    LOCK.ACQUIRE k alice 600000                                 -> t1
    LOCK.ACQUIRE k bob 60000 QUEUE 600000                       -> nil
    carol: LOCK.ACQUIRE k carol 60000 BLOCK 0                   -> waits
    LOCK.ACQUIRE k gone 60000 QUEUE 600000                      -> nil
    LOCK.MACQUIRE 2 k free dave 60000 QUEUE 600000              -> nil
    LOCK.RELEASE k gone                                         -> 0
    LOCK.ACQUIRE k eve 60000 SHARED QUEUE 600000 NOTIFY grants  -> nil
    ";

/// The waiters repeat their requests in a different order, but are granted the lock in the original
/// order.
const RETURN: &str = "
    LOCK.ACQUIRE k new 60000 QUEUE 600000                       -> nil
    LOCK.ACQUIRE k eve 60000 SHARED QUEUE 600000 NOTIFY grants  -> nil
    LOCK.MACQUIRE 2 k free dave 60000 QUEUE 600000              -> nil
    carol2: LOCK.ACQUIRE k carol 60000 BLOCK 0                  -> waits
    listener: SUBSCRIBE grants                                  -> [subscribe, grants, 1]
    LOCK.RELEASE k alice                                        -> 1
    LOCK.ACQUIRE k bob 60000 QUEUE 600000                       -> t2
    LOCK.RELEASE k bob                                          -> 1
    carol2:                                                     -> t3
    LOCK.RELEASE k carol                                        -> 1
    LOCK.MACQUIRE 2 k free dave 60000 QUEUE 600000              => t4
    LOCK.MRELEASE 2 k free dave                                 -> 1
    listener:                                                   -> [message, grants, eve]
    LOCK.RELEASE k eve                                          -> 1
    LOCK.ACQUIRE k new 60000 QUEUE 600000                       -> t6
    LOCK.RELEASE k new                                          -> 1
    EXISTS k                                                    -> 0
    ";

#[test]
fn waiters_keep_their_order_across_a_failover() {
    // The replica receives the wait queue as separate commands, or in a full synchronization with
    // or without diskless loading.
    for settings in [None, Some(&[YES][..]), Some(&[YES, "repl-diskless-load swapdb"])] {
        let mut master = Transcript::with(&[YES, "repl-diskless-sync-delay 0"]);
        let early = settings.is_none().then(|| replica_of(&master.server, &[YES]));
        master.check(WAITERS);
        let replica = early.unwrap_or_else(|| {
            replica_of(&master.server, settings.expect("there is no early replica"))
        });
        let mut client = replica.client();
        eventually("the replica has the queue", || {
            catch_up(&mut master.client, &mut client);
            (client.info("redislock_queued") == "4").then_some(())
        });
        master.server.kill();
        client.promote_without_pause();
        let mut new_master = Transcript::on(replica);
        new_master.check(RETURN);
        new_master.server.assert_healthy();
    }
}

#[test]
fn a_replica_forgets_the_queue_of_its_last_master() {
    for loading in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let mut master = Transcript::with(&[YES]);
        let mut replica = replica_of(&master.server, &[loading]);
        master.check(WAITERS);
        let mut client = replica.client();
        catch_up(&mut master.client, &mut client);
        assert_eq!(client.info("redislock_queued"), "4");
        let new_master = Server::with(&["repl-diskless-sync yes", "repl-diskless-sync-delay 0"]);
        client.say(&format!("REPLICAOF 127.0.0.1 {}", new_master.port()));
        eventually("the queue ends", || (client.info("redislock_queued") == "0").then_some(()));
        replica.assert_healthy();
    }
}

#[test]
fn waiters_keep_their_order_when_two_servers_swap_their_roles_twice() {
    let mut first = Transcript::with(&[YES]);
    let second = replica_of(&first.server, &[YES]);
    first.check(WAITERS);
    let mut on_first = first.server.client();
    let mut on_second = second.client();
    for _ in 0..2 {
        on_first.say("FAILOVER");
        eventually("the roles are swapped", || {
            let is_swapped = on_second.text("INFO replication").contains("role:master")
                && on_first.text("INFO replication").contains("master_link_status:up");
            is_swapped.then_some(())
        });
        on_second.wait_for("redislock_quarantine_cause", "none");
        std::mem::swap(&mut on_first, &mut on_second);
    }
    first.forget_tokens();
    first.check("LOCK.FENCE k -> t1");
    first.check(RETURN);
    first.server.assert_healthy();
}

#[test]
fn waiters_keep_their_order_across_a_restart() {
    let aof = ["appendonly yes", "appendfsync always", "aof-use-rdb-preamble no"];
    for (settings, command) in
        [(&aof[..], ""), (&aof[..], "BGREWRITEAOF"), (&aof[..2], "BGREWRITEAOF"), (&[], "SAVE")]
    {
        let mut at = Transcript::with(&[&[YES], settings].concat());
        at.check(WAITERS);
        match command {
            "BGREWRITEAOF" => rewrite(&mut at.client),
            "SAVE" => drop(at.client.say(command)),
            _ => eventually("the last change is written", || {
                (at.client.info("redislock_queued") == "3").then_some(())
            }),
        }
        let Transcript { mut server, .. } = at;
        server.crash();
        let mut at = Transcript::on(server);
        at.check(RETURN);
        at.server.assert_healthy();
    }
}

/// A new server in quarantine accepts waiters, but has not issued any token yet.
#[test]
fn an_rdb_file_contains_the_queue_even_without_tokens() {
    let mut server = Server::with(&[YES, "redislock.quarantine yes"]);
    server.client().say("LOCK.ACQUIRE k alice 60000 QUEUE 600000");
    server.client().say("SAVE");
    server.crash();
    assert_eq!(server.client().info("redislock_queued"), "1");
}

#[test]
fn damaged_positions_are_refused_and_logged() {
    let mut server = Server::with(&["appendonly yes"]);
    server.kill();
    let good = b"\x00\x01\x01k\x03bob\x01\xe0\xd4\x03\x00\x01\x00\xe0\xd4\x03\x01\x00";
    let damaged: [&[&[u8]]; 4] = [
        &[b"LOCK._QUEUE", b"k", b""],
        &[b"LOCK._QUEUE", b"k", &good[..good.len() - 1]],
        &[b"LOCK._QUEUE", b"k", &[0xff; 40]],
        // This record contains no key.
        &[b"LOCK._QUEUE", b"k", b"\x00\x00\x03bob\x00"],
    ];
    append(&server, &damaged);
    append(&server, &[&[b"LOCK._QUEUE", b"k", good]]);
    server.start_again();
    let mut client = server.client();
    eventually("the waiter gets the free lock", || client.fence("k"));
    let logged = server.log().lines().filter(|line| line.contains("CRITICAL")).count();
    assert_eq!(logged, damaged.len());
    server.assert_healthy();
}
