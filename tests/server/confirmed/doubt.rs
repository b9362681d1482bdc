//! Rules 4 and 7: a master grants nothing until it has heard from two servers without a gap.

use super::reasons::{CRASH, NEW_SERVER, SILENCE, assert_long_doubt, assert_names};
use super::{SETTINGS, Trio, confirmed, granted, number, reaches, switch, with_missed_grant};
use crate::support::{Server, Waiter, eventually};

/// Returns three servers. Server 2 has been promoted. Server 1 has crashed, and now follows
/// server 2. `alice` holds the lock `k`.
fn after_two_crashes() -> Trio {
    let mut trio = Trio::start();
    confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    trio.catch_up();
    trio.servers[0].kill();
    trio.servers[1].crash();
    trio.promote(2);
    trio.follow(1, 2);
    trio
}

#[test]
fn the_answer_of_a_replica_with_a_gap_ends_no_doubt() {
    let trio = after_two_crashes();
    assert_long_doubt(&trio.servers[2], &trio.servers[1], CRASH);
    assert!(number(&mut trio.client(1), "redislock_gap_left_ms") > 0, "an early all-clear");
}

/// Another master may have ended the lease, and may have granted the lock to another owner.
#[test]
fn no_lease_is_extended_in_doubt() {
    let trio = after_two_crashes();
    let mut master = trio.client(2);
    master.error_of("LOCK.EXTEND k alice 600000");
    assert_long_doubt(&trio.servers[2], &trio.servers[1], CRASH);
    assert!(master.error_of("LOCK.EXTEND k alice 600000").starts_with("QUARANTINE "));
}

/// The packages end a wait with a request that does not wait. In the first second of a doubt, the
/// master still applies such requests of other owners.
#[test]
fn the_last_request_of_a_waiter_hears_of_the_doubt_if_its_lock_is_free() {
    let trio = Trio::start();
    let mut master = trio.client(0);
    confirmed(&mut master, "LOCK.ACQUIRE held alice 600000");
    trio.begin_doubt();
    for key in ["free", "held"] {
        let request = format!("LOCK.ACQUIRE {key} bob 60000 QUEUE 60000");
        assert_eq!(master.number_or_nil(&request), None);
    }
    assert!(master.error_of("LOCK.ACQUIRE free bob 60000").starts_with("QUARANTINE "));
    assert_eq!(master.acquire("held", "bob", 60_000), None);
}

#[test]
fn only_a_switch_that_succeeds_ends_a_doubt_and_waiters_keep_their_places() {
    let trio = after_two_crashes();
    let mut master = trio.client(2);
    let line = |owner| format!("LOCK.ACQUIRE free {owner} 60000 BLOCK 0");
    let mut bob = Waiter::joins(&trio.servers[2], &mut master, &line("bob"));
    let mut carol = Waiter::joins(&trio.servers[2], &mut master, &line("carol"));
    master.error_of("CONFIG SET redislock.confirm-grants no maxmemory much");
    assert_long_doubt(&trio.servers[2], &trio.servers[1], CRASH);
    switch(&mut master, "no");
    let token = bob.token();
    master.release("free", "bob");
    assert!(carol.token() > token);
    switch(&mut master, "yes");
    granted(&mut master, "probe", "prober");
}

#[test]
fn a_master_that_has_crashed_needs_the_answers_of_both_replicas() {
    let (mut trio, _) = with_missed_grant(&[]);
    trio.cut(1);
    trio.servers[0].crash();
    trio.follow(2, 0);
    assert_long_doubt(&trio.servers[0], &trio.servers[2], CRASH);
    trio.follow(1, 0);
    let mut master = trio.client(0);
    granted(&mut master, "probe", "prober");
    assert_eq!(master.acquire("k", "bob", 1_000), None);
    (0..3).for_each(|number| trio.wait_for_all_clear(number));
}

#[test]
fn two_new_servers_are_no_first_start() {
    let (mut trio, _) = with_missed_grant(&[]);
    trio.cut(1);
    trio.servers[0] = Server::with(&SETTINGS);
    trio.servers[2] = Server::with(&SETTINGS);
    trio.follow(2, 0);
    assert_long_doubt(&trio.servers[0], &trio.servers[2], NEW_SERVER);
}

/// The servers have neither an AOF nor an RDB file.
#[test]
fn three_servers_that_have_crashed_are_no_first_start() {
    let (mut trio, _) = with_missed_grant(&[]);
    trio.servers.iter_mut().for_each(Server::kill);
    trio.servers.iter_mut().for_each(Server::start_again);
    trio.follow(1, 0);
    trio.follow(2, 0);
    trio.wait_for_replicas(0, 2);
    assert_long_doubt(&trio.servers[0], &trio.servers[2], CRASH);
}

#[test]
fn a_master_asks_again_when_a_replica_returns_from_another_master() {
    let trio = Trio::start();
    let mut old = trio.client(0);
    let mut new = trio.promote(1);
    trio.follow(2, 1);
    granted(&mut new, "k", "alice");
    trio.follow(2, 0);
    granted(&mut old, "probe", "prober");
    assert_eq!(old.acquire("k", "bob", 1_000), None);
}

/// The second crash would stop all grants if the replica still had its gap.
#[test]
fn an_all_clear_ends_the_gap_of_a_replica() {
    let mut trio = Trio::start();
    trio.servers[1].crash();
    assert!(number(&mut trio.client(1), "redislock_gap_left_ms") > 0);
    trio.follow(1, 0);
    trio.wait_for_all_clear(1);
    trio.fail_over();
}

#[test]
fn silent_replicas_make_a_master_wait_until_one_answers() {
    let trio = Trio::start();
    trio.begin_doubt();
    assert_names(&trio.servers[0], SILENCE);
    switch(&mut trio.client(1), "yes");
    let mut master = trio.client(0);
    granted(&mut master, "k", "alice");
    assert_eq!(master.info("redislock_doubt_reason"), "none");
    reaches(&mut master, "redislock_one_holder", "a replica does not answer");
    switch(&mut trio.client(2), "yes");
    reaches(&mut master, "redislock_one_holder", "ok");
    let line = "the wait for the answers of replicas is over";
    eventually(line, || trio.servers[0].log().contains(line).then_some(()));
}

#[test]
fn time_ends_a_doubt_but_gives_a_server_no_id() {
    let server = Server::with(&[&SETTINGS[..], &["redislock.max-ttl-ms 1"]].concat());
    let mut client = server.client();
    reaches(&mut client, "redislock_quarantine_cause", "none");
    assert_eq!(client.info("redislock_group"), "new");
    assert_eq!(client.info("redislock_gap_left_ms"), "2001");
}
