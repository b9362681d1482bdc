//! A client can keep its own changes from the replicas, but not the grant of the next waiter.

use super::Trio;
use crate::support::Waiter;

/// Redis 8.12 applies `redis.set_repl` to all that a module propagates in the script.
#[test]
fn the_replicas_get_the_hand_over_after_a_script_without_replication() {
    let trio = Trio::start();
    let mut client = trio.client(0);
    client.insist("LOCK.ACQUIRE k alice 60000");
    let mut bob = Waiter::joins(&trio.servers[0], &mut client, "LOCK.ACQUIRE k bob 60000 BLOCK 0");
    let script = "redis.set_repl(redis.REPL_NONE) return redis.call('LOCK.RELEASE', 'k', 'alice')";
    client.call(&["EVAL", script, "1", "k"]);
    let token = bob.token();
    trio.catch_up();
    for replica in 1..3 {
        let info = format!("{:?}", trio.client(replica).say("LOCK.INFO k"));
        assert!(info.contains(&token.to_string()), "{info}");
    }
}
