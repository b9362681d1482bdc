//! Model checking of `redislock.confirm-grants`: tries every short sequence of grants, promotions,
//! crashes and resynchronizations on three servers. No lock may have two holders.
//!
//! The servers of the model decide with the code of the engine, `core/src/failover/doubt.rs`. For each part
//! of the protocol, a test drops the part and finds a sequence that leads to two holders.
//!
//! ```sh
//! cargo test --locked -p redis-lock-core --test failover -- --nocapture each_part  # the sequences
//! cargo test --locked -p redis-lock-core --test failover -- --ignored  # long sequences
//! ```
//!
//! | file | content |
//! |---|---|
//! | `rules`     | the parts of the protocol |
//! | `servers`   | replication: offsets, replication IDs, partial and full resynchronization |
//! | `world`     | the clients, their requests, and all possible steps |
//! | `canonical` | recognizes states that differ only in details |
//! | `search`    | the breadth-first search |
//! | `story`     | prints a sequence |
//!
//! A server that freezes is a server that takes no steps while time passes. The model does not
//! cover shared locks, clocks of different speed, `repl-diskless-load swapdb`, and the migration of
//! cluster slots.

mod canonical;
#[path = "../../src/failover/doubt.rs"]
mod doubt;
mod rules;
mod search;
mod servers;
mod story;
mod world;

/// Lets `doubt.rs` find the clock types.
mod time {
    pub use redis_lock_core::{BootTime, Millis};
}

use rules::{Part, Rules};
use search::{Found, search};
use world::{Bounds, Step, World};

/// The complete protocol.
const RULES: Rules = Rules { without: None, ttl: 2 };

/// Two clients want the lock, while servers are promoted and others have to follow them.
fn failovers(number: u8) -> Bounds {
    Bounds { grants: 2, promotions: number, moves: number, ..Bounds::default() }
}

fn find_two_holders(rules: Rules, bounds: Bounds) -> Found {
    search(World::new(rules, bounds), World::has_two_holders)
}

fn assert_one_holder(bounds: Bounds) {
    let Found { states, story } = find_two_holders(RULES, bounds);
    println!("{states} states with {bounds:?}");
    assert!(story.is_none(), "a lock has two holders:\n{}", story.unwrap_or_default().join("\n"));
}

#[test]
fn a_lock_has_one_holder() {
    assert_one_holder(Bounds { crashes: 1, ..failovers(2) });
    assert_one_holder(Bounds { delays: 1, ..failovers(2) });
    assert_one_holder(Bounds { cuts: 1, pings: 1, ..failovers(2) });
    assert_one_holder(Bounds { waiters: 1, ends: 1, ..failovers(2) });
    assert_one_holder(Bounds { renewals: 1, ends: 1, moves: 2, ..failovers(1) });
}

#[test]
#[ignore = "takes some minutes; `make test-all` runs it"]
fn a_lock_has_one_holder_in_long_sequences() {
    assert_one_holder(Bounds { crashes: 1, ..failovers(3) });
    assert_one_holder(Bounds { crashes: 1, delays: 1, ..failovers(2) });
    assert_one_holder(Bounds { crashes: 1, pings: 1, ..failovers(2) });
    assert_one_holder(Bounds { crashes: 1, grants: 3, ..failovers(2) });
    assert_one_holder(Bounds { crashes: 1, renewals: 1, ..failovers(2) });
    assert_one_holder(Bounds { waiters: 1, renewals: 1, ends: 1, moves: 2, ..failovers(1) });
}

#[test]
fn each_part_of_the_protocol_is_needed() {
    for (part, bounds) in [
        (Part::AppendOnly, Bounds { crashes: 1, ..failovers(1) }),
        (Part::RepeatsWait, Bounds { renewals: 1, ..failovers(1) }),
        (Part::RepeatedHoldsStay, Bounds { renewals: 1, ends: 1, ..failovers(0) }),
        (Part::LateIsTooLate, Bounds { waiters: 1, ..failovers(0) }),
        (Part::LongerLease, Bounds { waiters: 1, ..failovers(0) }),
        (Part::JoinedMasterDoubts, failovers(1)),
        (Part::JoinedReplicaDoubts, failovers(2)),
        (Part::JoinsBeforeReports, Bounds { delays: 1, ..failovers(1) }),
        (Part::NoJoinIsMissed, Bounds { delays: 1, ..failovers(2) }),
        (Part::NewerThanTheJoin, failovers(2)),
        (Part::LoaderDoubts, failovers(2)),
        (Part::WaitingGrantsFail, failovers(1)),
        (Part::LongerDoubt, Bounds { waiters: 1, ..failovers(1) }),
        (Part::RepeatsFailInDoubt, Bounds { renewals: 1, ends: 1, moves: 2, ..failovers(1) }),
        (Part::KnownLeaseRuns, Bounds { renewals: 1, ..failovers(2) }),
        (Part::SessionsLast, failovers(1)),
    ] {
        let found = find_two_holders(Rules { without: Some(part), ..RULES }, bounds);
        let story =
            found.story.unwrap_or_else(|| panic!("no lock has two holders without {part:?}"));
        println!("Without {part:?}:\n    {}\n", story.join("\n    "));
    }
}

/// Checks that `server` can confirm a grant after some steps, although all leases are long.
fn assert_grants_at_once(server: u8, steps: &[Step]) {
    let bounds = Bounds { renewals: 1, crashes: 1, ..failovers(1) };
    let start = World::new(Rules { ttl: 20, ..RULES }, bounds);
    let start = steps.iter().fold(start, |world, step| world.after(*step).expect("it is possible"));
    let has_confirmed = |world: &World| {
        let mut servers = world.servers.list.iter().zip(world.names.0);
        servers.any(|(it, name)| name == server && it.hold.is_some_and(|hold| hold.known > 0))
    };
    let story = search(start, has_confirmed).story.expect("a client gets the lock");
    println!("{}\n", story.join("\n"));
    assert!(!story.contains(&story::PASS.to_owned()), "the client has to wait");
}

#[test]
fn a_promoted_server_grants_locks_at_once() {
    assert_grants_at_once(1, &[Step::Promote { server: 1 }]);
}

#[test]
fn the_restart_of_a_replica_stops_no_grants() {
    let restart = Step::Restart { server: 1, keeps_data: true };
    assert_grants_at_once(0, &[restart, Step::Join { replica: 1, is_slow: false }]);
}
