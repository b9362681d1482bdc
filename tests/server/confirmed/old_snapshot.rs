//! A master restarts from an RDB file that is older than its last changes.

use super::{Trio, confirmed, shut_down};
use crate::support::{Server, now, until};

const LEASE_MS: i64 = 600_000;

/// A lease does not run down in the file, so the loaded hold outlasts the note of its extension. A
/// replica that continues the stream has neither of these deadlines.
fn check_extension_reaches_the_replica(end: fn(&mut Server)) {
    // A ping would put the replica ahead of the file.
    let mut trio = Trio::with(&["repl-ping-replica-period 3600"]);
    let mut master = trio.client(0);
    confirmed(&mut master, &format!("LOCK.ACQUIRE k alice {LEASE_MS}"));
    trio.catch_up();
    trio.cut(2);
    master.say("SAVE");
    until("the lease runs down", || master.left_ms("k") < LEASE_MS - 3_000);
    let ttl_ms = LEASE_MS - 1_000;
    let asked = now();
    assert_eq!(confirmed(&mut master, &format!("LOCK.EXTEND k alice {ttl_ms}")), 1);

    end(&mut trio.servers[0]);
    trio.servers[0].start_again();
    trio.gather_around(0);
    trio.settle(0);
    trio.catch_up();
    let left_ms = trio.client(2).left_ms("k");
    let early_ms = ttl_ms - left_ms - asked.elapsed().as_millis() as i64;
    // Both times are rounded to milliseconds.
    assert!(early_ms <= 2, "the lease ends {early_ms} ms early on the replica");
}

#[test]
fn an_extension_after_the_snapshot_reaches_a_replica_after_a_clean_restart() {
    check_extension_reaches_the_replica(shut_down);
}

#[test]
fn an_extension_after_the_snapshot_reaches_a_replica_after_a_crash() {
    check_extension_reaches_the_replica(Server::kill);
}

#[test]
fn a_key_keeps_its_ttl_unless_its_lease_has_grown_after_the_snapshot() {
    let mut trio = Trio::with(&[]);
    let mut master = trio.client(0);
    for key in ["same", "extended"] {
        confirmed(&mut master, &format!("LOCK.ACQUIRE {key} alice {}", LEASE_MS / 2));
        master.say(&format!("PEXPIRE {key} {LEASE_MS}"));
    }
    trio.catch_up();
    master.say("SAVE");
    // A late replica makes its note longer, which looks like an extension. A lease does not run down
    // in the file, so this wait makes up for the delay.
    let saved_ms = master.left_ms("same");
    until("the lease runs down", || master.left_ms("same") < saved_ms - 5_000);
    assert_eq!(confirmed(&mut master, &format!("LOCK.EXTEND extended alice {LEASE_MS}")), 1);
    trio.catch_up();

    trio.servers[0].kill();
    trio.servers[0].start_again();
    trio.gather_around(0);
    trio.settle(0);
    trio.catch_up();
    for id in 0..3 {
        let mut client = trio.client(id);
        assert!(client.number("PTTL same") > 0, "server {id}");
        assert_eq!(client.number("PTTL extended"), -1, "server {id}");
    }
}
