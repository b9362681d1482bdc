//! A master restarts from its RDB file, with more holds than the replication backlog can carry.

use super::{Trio, assert_kept, confirmed, number};
use crate::support::{pass, until};
use std::time::Duration;

/// Returns a group with two megabytes of holds, and the token of `alice` for the lock `k`.
fn with_many_holds() -> (Trio, i64) {
    let trio = Trio::with(&["save 3600 1", "repl-backlog-size 1mb", "io-threads 1"]);
    let mut master = trio.client(0);
    for batch in 0..32 {
        let keys = Vec::from_iter((0..64).map(|number| format!("{batch}:{number:01000}")));
        confirmed(&mut master, &format!("LOCK.MACQUIRE 64 {} alice 600000", keys.join(" ")));
    }
    let token = confirmed(&mut master, "LOCK.ACQUIRE k alice 600000");
    (trio, token)
}

#[test]
fn replicas_that_reconnect_soon_need_no_full_synchronization() {
    let (mut trio, token) = with_many_holds();
    // On a busy machine, a replica can come after the master has stopped waiting.
    until("both replicas continue the stream", || {
        trio.servers[0].stop();
        (1..3).for_each(|replica| trio.cut(replica));
        trio.servers[0].start_again();
        let mut master = trio.client(0);
        until("the takeover pauses or ends", || {
            let before = number(&mut master, "master_repl_offset");
            pass(Duration::from_millis(150));
            number(&mut master, "repl_backlog_histlen") > 500_000
                && number(&mut master, "master_repl_offset") == before
        });
        trio.gather_around(0);
        trio.settle(0);
        assert_kept(&mut master, "k", token);
        master.info("sync_full") == "0"
    });
}

#[test]
fn the_takeover_goes_on_without_a_replica_that_stays_away() {
    let (mut trio, token) = with_many_holds();
    trio.servers[2].kill();
    trio.servers[0].stop();
    trio.servers[0].start_again();
    assert_kept(&mut trio.client(0), "k", token);
}
