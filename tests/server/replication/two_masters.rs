//! After a failover, two servers can be masters for a while. With quarantine and the deployment in
//! docs/FAILOVER.md, no lock has two holders even while there are two masters.

use crate::support::overlaps::Overlaps;
use crate::support::{Client, Server, Waiter, eventually, now, replica_of, until};

const TTL_MS: u64 = 1_000;
/// Without quarantine, the leases must overlap, however slow the machine is.
const LONG_TTL_MS: u64 = 600_000;
const SAFE: [&str; 4] = [
    "redislock.quarantine yes",
    "redislock.max-ttl-ms 1000",
    "min-replicas-to-write 1",
    "min-replicas-max-lag 2",
];
const KEYS: usize = 20;

/// Starts a master and two replicas.
fn deployment(settings: &[&str]) -> [Server; 3] {
    let master = Server::with(settings);
    let replicas = [(); 2].map(|()| replica_of(&master, settings));
    let mut client = master.client();
    eventually("the master grants locks", || {
        client.try_call(&["LOCK.ACQUIRE", "first", "x", "1"]).ok()
    });
    let [one, two] = replicas;
    [master, one, two]
}

/// Tries to acquire a lock. Returns whether it was granted.
fn acquires(
    client: &mut Client,
    key: usize,
    owner: &str,
    ttl_ms: u64,
    overlaps: &mut Overlaps,
) -> bool {
    let asked = now();
    let request = format!("LOCK.ACQUIRE k{key} {owner} {ttl_ms}");
    let reply = client.try_call(&request.split(' ').collect::<Vec<_>>());
    let is_granted = matches!(reply, Ok(redis::Value::Int(_)));
    if is_granted {
        overlaps.granted(&format!("k{key}"), asked, ttl_ms);
    }
    is_granted
}

/// Fails over as Sentinel does: promotes one replica, and then connects the other replica to the
/// new master. Clients use both masters during the failover. Returns how many times a lock had two
/// holders.
fn planned_failover(settings: &[&str], ttl_ms: u64) -> usize {
    let [old, new, replica] = deployment(settings);
    let mut on_old = old.client();
    let mut on_new = new.client();
    let mut overlaps = Overlaps::default();
    on_new.say("REPLICAOF NO ONE");
    for key in 0..KEYS {
        // The old master refuses writes while the report of its replica is late.
        until("the old master goes on", || {
            acquires(&mut on_old, key, "old", ttl_ms, &mut overlaps)
        });
        acquires(&mut on_new, key, "new", ttl_ms, &mut overlaps);
    }
    replica.client().say(&format!("REPLICAOF 127.0.0.1 {}", new.port()));
    for key in 0..KEYS {
        eventually("the new master grants the lock", || {
            // Another owner asks, because a repeated request would renew the lease of `old`.
            acquires(&mut on_old, key, "other", ttl_ms, &mut overlaps);
            acquires(&mut on_new, key, "new", ttl_ms, &mut overlaps).then_some(())
        });
    }
    overlaps.count
}

/// Pauses the old master until a replica has replaced it. Clients send requests to the old master,
/// which reads them only when it resumes. Returns how many times a lock had two holders.
fn stall(settings: &[&str], ttl_ms: u64) -> usize {
    let [old, new, replica] = deployment(settings);
    let mut clients: Vec<Waiter> = (0..KEYS).map(|_| Waiter::asks(&old, "PING")).collect();
    clients.iter_mut().for_each(|client| assert_eq!(client.reply(), "+PONG"));
    old.signal("STOP");
    let mut on_new = new.client();
    on_new.say("REPLICAOF NO ONE");
    replica.client().say(&format!("REPLICAOF 127.0.0.1 {}", new.port()));

    let mut overlaps = Overlaps::default();
    for key in 0..KEYS {
        eventually("the new master grants the lock", || {
            acquires(&mut on_new, key, "new", ttl_ms, &mut overlaps).then_some(())
        });
    }
    let asked = now();
    for (key, client) in clients.iter_mut().enumerate() {
        client.say(&format!("LOCK.ACQUIRE k{key} old {ttl_ms}"));
    }
    old.signal("CONT");
    for (key, client) in clients.iter_mut().enumerate() {
        if client.reply().starts_with(':') {
            overlaps.granted(&format!("k{key}"), asked, ttl_ms);
        }
    }
    overlaps.count
}

#[test]
fn in_a_planned_failover_no_lock_has_two_holders() {
    assert_eq!(planned_failover(&SAFE, TTL_MS), 0);
    assert!(planned_failover(&[], LONG_TTL_MS) > 0, "the scenario proves nothing");
}

#[test]
fn after_a_stall_no_lock_has_two_holders() {
    assert_eq!(stall(&SAFE, TTL_MS), 0);
    assert!(stall(&[], LONG_TTL_MS) > 0, "the scenario proves nothing");
}
