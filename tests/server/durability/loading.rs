//! A server restores its locks from RDB and AOF files, with their holders, tokens and leases.

use super::persistence::with_each;
use crate::support::{Waiter, eventually, now, pass, until};
use redis::Value;
use std::time::Duration;

#[test]
fn locks_of_every_kind_survive_a_crash() {
    with_each(|persistence| {
        let name = persistence.name;
        let mut server = persistence.server();
        let mut client = server.client();
        let held = client.acquired("held", "alice", 600_000);
        let raised = client.acquired("raised", "alice", 600_000) + (1 << 30);
        client.say(&format!("LOCK.EXTEND raised alice 600000 RAISE {raised}"));
        for request in ["readers a SHARED", "readers b SHARED", "pool a LIMIT 3", "pool b LIMIT 3"]
        {
            let [key, owner, mode] = request.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!()
            };
            client.number(&format!("LOCK.ACQUIRE {key} {owner} 600000 {mode}"));
        }
        client.say("SELECT 9");
        client.acquired("held", "bob", 600_000);
        client.say("SELECT 0");
        client.acquired("released", "alice", 600_000);
        client.release("released", "alice");
        let dump = client.bytes(&["DUMP", "held"]);
        client.call(&[b"RESTORE".as_slice(), b"restored", b"0", &dump]);
        let digest = client.text("DEBUG DIGEST");
        (persistence.save)(&mut client);
        server.crash();

        let mut client = server.client();
        assert_eq!(client.text("DEBUG DIGEST"), digest, "{name}");
        assert_eq!(client.fence("held"), Some(held), "{name}");
        assert_eq!(client.fence("restored"), Some(held), "{name}");
        assert_eq!(client.fence("raised"), Some(raised), "{name}");
        assert!(!client.exists("released"), "{name}");
        assert_eq!(client.acquire("readers", "writer", 1_000), None, "{name}");
        client.number("LOCK.ACQUIRE pool c 60000 LIMIT 3");
        assert_eq!(client.number_or_nil("LOCK.ACQUIRE pool d 60000 LIMIT 3"), None, "{name}");
        assert_eq!(client.release("held", "alice"), 1, "{name}");
        assert!(client.acquired("held", "carol", 60_000) > held, "{name}");
        client.say("SELECT 9");
        assert_eq!(client.release("held", "bob"), 1, "{name}");
        server.assert_healthy();
    });
}

#[test]
fn keys_and_owners_of_any_bytes_survive_a_crash() {
    let all: Vec<u8> = (0..=255).collect();
    let longest = all.repeat(2);
    let pairs: [(&[u8], &[u8]); 4] = [
        (&all, &longest),
        (b"", b"\0"),
        (b"\r\n$5\r\n", b"*1\r\n$8\r\nFLUSHALL\r\n"),
        (b"repeated", &[b'a'; 512]),
    ];
    with_each(|persistence| {
        let mut server = persistence.server();
        let mut client = server.client();
        for (key, owner) in pairs {
            client.call(&[b"LOCK.ACQUIRE".as_slice(), key, owner, b"60000"]);
        }
        (persistence.save)(&mut client);
        server.crash();
        let mut client = server.client();
        for (key, owner) in pairs {
            let released = client.call(&[b"LOCK.RELEASE".as_slice(), key, owner]);
            assert_eq!(released, Value::Int(1), "{}: {}", persistence.name, owner.escape_ascii());
        }
    });
}

#[test]
fn a_cooldown_survives_a_crash() {
    with_each(|persistence| {
        let name = persistence.name;
        let mut server = persistence.server();
        let mut client = server.client();
        client.say("LOCK.ACQUIRE later me 500 COOLDOWN 600000");
        // The second LOCK.ACQUIRE for the key `changed` changes only the cooldown.
        client.say("LOCK.ACQUIRE changed me 500");
        client.say("LOCK.ACQUIRE changed me 1 COOLDOWN 600000");
        let expired = client.number("LOCK.ACQUIRE expired me 50 COOLDOWN 600000");
        let session = "LOCK.ACQUIRE session me 600000 SESSION COOLDOWN 600000";
        let mut session = Waiter::asks(&server, session);
        let closed = session.token();
        drop(session);
        eventually("both owners lose their locks", || {
            let is_over = !client.is_live("expired", expired) && !client.is_live("session", closed);
            is_over.then_some(())
        });
        (persistence.save)(&mut client);
        server.crash();
        let mut client = server.client();
        assert!(!client.is_live("expired", expired), "{name}");
        assert!(!client.is_live("session", closed), "{name}");
        eventually("the last leases expire", || {
            let is_over = client.fence("later").is_none() && client.fence("changed").is_none();
            is_over.then_some(())
        });
        for key in ["later", "changed", "expired", "session"] {
            assert_eq!(client.acquire(key, "you", 1_000), None, "{name}: {key}");
        }
    });
}

/// A restarted server does not know how long it was down, so a lease can expire late, but never
/// early.
#[test]
fn after_a_restart_a_lease_continues_with_the_time_it_had_left() {
    let ttl = Duration::from_millis(700);
    with_each(|persistence| {
        let name = persistence.name;
        let mut server = persistence.server();
        let mut client = server.client();
        let granted = now();
        client.acquired("k", "alice", 700);
        until("the extension comes before the first deadline", || {
            client.acquired("extended", "alice", 700);
            client.number("LOCK.EXTEND extended alice 60000") == 1
        });
        (persistence.save)(&mut client);
        let left = ttl.saturating_sub(granted.elapsed());
        server.kill();
        pass((granted + ttl).saturating_duration_since(now()));
        let started = now();
        server.start_again();
        let mut client = server.client();
        eventually("the key is deleted", || (!client.exists("k")).then_some(()));
        let lasted = started.elapsed();
        assert!(lasted >= left, "{name}: {lasted:?} instead of {left:?}");
        assert!(client.fence("extended").is_some(), "{name}");
    });
}
