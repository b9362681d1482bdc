//! A promoted replica keeps the locks of its master, and issues larger tokens than the old master.

use super::{assert_same, is_held_by};
use crate::support::{Client, Server, Waiter, catch_up, eventually, now, replica_of};

#[test]
fn a_promoted_replica_keeps_holders_leases_and_cooldowns() {
    let mut master = Server::start();
    let mut on_master = master.client();
    let replica = replica_of(&master, &[]);
    let mut on_replica = replica.client();
    let held = on_master.acquired("held", "alice", 600_000);
    on_master.say("LOCK.ACQUIRE shared a 600000 LIMIT 2");
    let asked = now();
    on_master.say("LOCK.ACQUIRE shared b 3000 LIMIT 2");
    on_master.say("LOCK.ACQUIRE cooling a 50 COOLDOWN 600000");
    on_master.say("LOCK.ACQUIRE brief a 50 COOLDOWN 3000");
    let mut session =
        Waiter::asks(&master, "LOCK.ACQUIRE session a 600000 SESSION COOLDOWN 600000");
    let lost = session.token();
    drop(session);
    eventually("the leases expire and the session ends", || {
        let mut is_lost = |key| on_master.fence(key).is_none();
        (is_lost("cooling") && is_lost("brief") && is_lost("session")).then_some(())
    });
    catch_up(&mut on_master, &mut on_replica);
    master.kill();
    on_replica.promote_without_pause();

    assert_eq!(on_replica.fence("held"), Some(held));
    for key in ["cooling", "session"] {
        assert_eq!(on_replica.fence(key), None);
        assert_eq!(on_replica.acquire(key, "bob", 1_000), None, "{key} is in its cooldown");
    }
    assert!(!on_replica.is_live("session", lost));
    // The lock `shared` becomes free when a lease expires, and the lock `brief` when a cooldown
    // ends.
    let waiters = ["shared c 60000 LIMIT 2", "brief b 60000"].map(|request| {
        let request = format!("LOCK.ACQUIRE {request}");
        let is_refused = on_replica.number_or_nil(&request).is_none();
        assert!(is_refused || asked.elapsed().as_millis() >= 3_000, "too early: {request}");
        Waiter::asks(&replica, &format!("{request} BLOCK 0"))
    });
    for mut waiter in waiters {
        assert!(waiter.token() > lost);
    }
    assert_eq!(on_replica.release("held", "alice"), 1);
}

/// After a lease has expired, a replica keeps the hold until the master ends it. After a promotion,
/// the new master must end its expired holds itself.
#[test]
fn a_lease_that_expired_on_the_replica_ends_at_its_promotion() {
    let mut master = Server::start();
    let mut on_master = master.client();
    let replica = replica_of(&master, &[]);
    let mut on_replica = replica.client();
    on_master.acquire_and_pause("k", "alice", 300);
    catch_up(&mut on_master, &mut on_replica);
    master.kill();
    eventually("the lease expires", || (!is_held_by(&mut on_replica, "k", "alice")).then_some(()));
    assert!(on_replica.exists("k"));
    on_replica.say("REPLICAOF NO ONE");
    eventually("the key is deleted", || (!on_replica.exists("k")).then_some(()));
}

/// The tokens of a master and of its promoted replica differ in their lowest three bits, so the two
/// servers never issue the same token.
#[test]
fn an_old_dump_does_not_change_the_generation_of_tokens() {
    fn generation(client: &mut Client) -> i64 {
        client.acquired("generation", "alice", 60_000) % 8
    }
    let master = Server::start();
    let mut on_master = master.client();
    on_master.acquired("k", "alice", 600_000);
    on_master.say("REPLICAOF 127.0.0.1 1");
    let dump = on_master.bytes(&["DUMP", "k"]);
    on_master.promote_without_pause();
    let replica = replica_of(&master, &[]);
    let mut on_replica = replica.client();
    on_master.call(&[b"RESTORE".as_slice(), b"copy", b"0", &dump]);
    catch_up(&mut on_master, &mut on_replica);
    on_replica.promote_without_pause();
    assert_ne!(generation(&mut on_master), generation(&mut on_replica));
}

/// After a promotion, the old master may still grant locks. A resource that has seen a token from
/// the new master must reject all tokens from the old master.
#[test]
fn all_tokens_of_a_promoted_replica_are_above_those_of_the_old_master() {
    fn grant(client: &mut Client) -> i64 {
        let token = client.acquired("k", "alice", 60_000);
        client.release("k", "alice");
        token
    }
    let old = Server::start();
    let mut on_old = old.client();
    let held = on_old.acquired("held", "alice", 60_000);
    // RAISE sets a token that is ahead of the clock.
    let raised = held + (1 << 33);
    on_old.say(&format!("LOCK.EXTEND held alice 60000 RAISE {raised}"));
    let replica = replica_of(&old, &[]);
    let mut on_replica = replica.client();
    let second = replica_of(&replica, &[]);
    let mut on_second = second.client();
    let mut last = grant(&mut on_old);
    catch_up(&mut on_old, &mut on_replica);
    on_replica.promote_without_pause();
    assert!(grant(&mut on_replica) > raised);
    for _ in 0..50 {
        let before = grant(&mut on_old);
        let after = grant(&mut on_replica);
        assert!(last < before && before < after, "{last}, {before}, {after}");
        last = before;
    }
    // A second promotion must lead to larger tokens than the first.
    last = grant(&mut on_replica);
    catch_up(&mut on_replica, &mut on_second);
    on_second.promote_without_pause();
    assert!(grant(&mut on_second) > last);
    assert!(grant(&mut on_second) > grant(&mut on_replica));
}

#[test]
fn a_demoted_master_adopts_the_locks_of_the_new_master() {
    let old = Server::start();
    let new = Server::start();
    let mut on_old = old.client();
    let mut on_new = new.client();
    let lost = on_old.acquired("k", "alice", 60_000);
    let kept = on_new.acquired("n", "bob", 60_000);
    let mut waiter = Waiter::joins(&old, &mut on_old, "LOCK.ACQUIRE k carol 1000 BLOCK 0");
    on_old.say(&format!("REPLICAOF 127.0.0.1 {}", new.port()));
    let reply = waiter.reply();
    assert!(reply.starts_with("-UNBLOCKED "), "{reply}");
    let error = on_old.error_of("LOCK.ACQUIRE x y 1000");
    assert!(error.starts_with("READONLY "), "{error}");
    eventually("the link is up", || (on_old.info("master_link_status") == "up").then_some(()));
    assert_same(&mut on_new, &mut on_old);

    on_old.promote_without_pause();
    assert!(!on_old.is_live("k", lost));
    assert!(on_old.acquired("k", "carol", 60_000) > lost.max(kept));
}

#[test]
fn replicas_can_follow_a_promoted_replica() {
    let first = Server::start();
    let [second, third] = [(); 2].map(|()| replica_of(&first, &[]));
    let mut on_second = second.client();
    let mut on_third = third.client();
    on_second.promote_without_pause();
    on_second.acquired("before", "alice", 600_000);
    on_third.say(&format!("REPLICAOF 127.0.0.1 {}", second.port()));
    on_second.acquired("during", "bob", 600_000);
    eventually("the link is up", || {
        let info = on_third.text("INFO replication");
        let is_up = info.contains(&format!("master_port:{}", second.port()))
            && info.contains("master_link_status:up");
        is_up.then_some(())
    });
    assert_same(&mut on_second, &mut on_third);
}
