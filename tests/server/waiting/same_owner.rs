//! An owner has only one position in the queue, even if it repeats its request on another
//! connection.

use crate::support::{Server, Transcript, Waiter};

#[test]
fn the_longest_lease_and_the_longest_wait_count() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                      -> t1
        one: LOCK.ACQUIRE k bob 600000 BLOCK 1000       -> waits
        two: LOCK.ACQUIRE k bob 50 BLOCK 0              -> waits
        one:                                            -> nil
        LOCK.RELEASE k alice                            -> 1
        two:                                            -> t2
        ",
    );
    assert!(at.client.left_ms("k") > 500_000);
}

/// A tenth of the connections is reserved for clients that do not wait, such as the holder.
#[test]
fn waiting_connections_of_one_owner_cannot_use_up_all_connections() {
    let server = Server::with(&["maxclients 50"]);
    let mut client = server.client();
    client.acquired("k", "alice", 60_000);
    let request = "LOCK.ACQUIRE k bob 60000 BLOCK 0";
    let mut waiters: Vec<_> =
        (0..45).map(|_| Waiter::joins(&server, &mut client, request)).collect();
    let _last = Waiter::asks(&server, request);
    assert!(waiters[0].reply().starts_with("-QUEUEFULL "), "the oldest connection is replaced");
    assert_eq!(server.client().release("k", "alice"), 1);
}
