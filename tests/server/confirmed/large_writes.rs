//! A reply awaits an offset that can include later writes of other clients. The master must ask for
//! that offset, because a replica's own report can come before those writes have arrived.

use super::group::{CLUSTER, Node, form_cluster, join};
use super::{Trio, number};
use crate::support::{Client, Server, Version, Waiter, until};

/// Writes a value 100 times. The script has tabs, because a `Waiter` splits its line at spaces.
const WRITE: &str = "EVAL for\t_=1,100\tdo\tredis.call('SET',KEYS[1],ARGV[1])end 1";
const VALUE_BYTES: usize = 20_000;

/// With I/O threads, a server can run commands after it has called the module before its sleep.
const THREADS: [&str; 2] = ["io-threads 1", "io-threads 4"];

/// Checks that a grant and an extension of `{tag}large` need no periodic report of the replicas.
pub fn check_beside_large_writes(master: &Server, replicas: [&Server; 2], tag: &str) {
    let pause_cron = |value| {
        for replica in replicas {
            replica.client().say(&format!("DEBUG PAUSE-CRON {value}"));
        }
    };
    pause_cron(1);
    let write = format!("{WRITE} {{{tag}}}page {}", "x".repeat(VALUE_BYTES));
    for command in ["LOCK.ACQUIRE", "LOCK.EXTEND"] {
        let request = format!("{command} {{{tag}}}large alice 600000");
        // A replica can read the request and the write at once by chance, so one round is not enough.
        for _ in 0..8 {
            until("a confirmation in time", || is_confirmed(master, &request, &write));
        }
    }
    pause_cron(0);
}

/// Lets the master run the request and then the write, in one iteration of its event loop. Checks
/// that the replicas report the write, however slow they are.
fn is_confirmed(master: &Server, request: &str, write: &str) -> bool {
    let mut operator = master.client();
    operator.say("CLIENT PAUSE 600000 WRITE");
    let mut locker = Waiter::joins(master, &mut operator, request);
    let mut writer = Waiter::joins(master, &mut operator, write);
    let written = number(&mut operator, "master_repl_offset") + 100 * VALUE_BYTES as u64;
    operator.say("CLIENT UNPAUSE");
    writer.is_told_nil();
    // Redis 7.0 sends the write before it asks, and need not ask if a replica has reported by then.
    let needed = if Version::of(&mut operator).runs_unblocked_clients_late() { 1 } else { 2 };
    until("the replicas report the write", || replicas_at(&mut operator, written) >= needed);
    let reply = locker.reply();
    if reply.contains("NOREPLICAS") {
        return false;
    }
    assert!(reply.starts_with(':') && reply != ":0", "{request}: {reply}");
    true
}

/// Returns how many replicas have reported at least this offset.
fn replicas_at(master: &mut Client, offset: u64) -> usize {
    let info = master.text("INFO replication");
    let reports = info.split(',').filter_map(|field| field.strip_prefix("offset=")?.parse().ok());
    reports.filter(|report| offset <= *report).count()
}

#[test]
fn a_large_write_does_not_delay_a_confirmation() {
    for threads in THREADS {
        let trio = Trio::with(&[threads]);
        check_beside_large_writes(&trio.servers[0], [&trio.servers[1], &trio.servers[2]], "foo");
    }
}

#[test]
fn a_large_write_does_not_delay_a_confirmation_in_a_cluster() {
    let mut nodes = [(); 3].map(|()| Node::with(&CLUSTER));
    form_cluster(&mut nodes);
    join(&mut nodes);
    let [master, replicas @ ..] = nodes.each_ref().map(|node| &node.server);
    check_beside_large_writes(master, replicas, "foo");
}
