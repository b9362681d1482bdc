//! Rule 8: what it means when an operator switches the setting off or on.

use super::reasons::{CRASH, NEW_SERVER, assert_long_doubt};
use super::{
    OFF, SETTINGS, Trio, assert_kept, confirmed, end_doubt, granted, reaches, shut_down, switch,
    with_lonely_master, with_missed_grant,
};
use crate::support::{Server, Stream, catch_up, eventually, until};

#[test]
fn on_makes_a_server_new_and_off_and_on_makes_it_fit_every_id() {
    let server = Server::with(&[&SETTINGS[..], &[OFF]].concat());
    let mut client = server.client();
    let steps =
        [("no", "off", "0"), ("yes", "new", "602000"), ("no", "off", "0"), ("yes", "any", "0")];
    for (value, group, gap_ms) in steps {
        switch(&mut client, value);
        assert_eq!(client.info("redislock_group"), group);
        assert_eq!(client.info("redislock_gap_left_ms"), gap_ms);
    }
}

#[test]
fn a_running_group_gets_the_setting_in_any_order_and_keeps_its_locks() {
    for order in [[2, 1, 0], [0, 1, 2]] {
        let mut trio = Trio::with(&[OFF]);
        let token = trio.client(0).acquired("k", "alice", 600_000);
        order.into_iter().for_each(|number| switch(&mut trio.client(number), "yes"));
        assert_kept(&mut trio.client(0), "k", token);
        trio.settle(0);
        assert_kept(&mut trio.fail_over(), "k", token);
    }
}

#[test]
fn off_and_restarts_and_on_is_a_first_start() {
    let mut trio = Trio::start();
    confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    for server in &mut trio.servers {
        switch(&mut server.client(), "no");
        shut_down(server);
        server.start_once_with(&[OFF]);
    }
    trio.client(0).release("k", "alice");
    (1..3).for_each(|replica| trio.follow(replica, 0));
    trio.wait_for_replicas(0, 2);
    (0..3).rev().for_each(|number| switch(&mut trio.client(number), "yes"));
    let token = granted(&mut trio.client(0), "k", "alice");
    trio.settle(0);
    assert_kept(&mut trio.fail_over(), "k", token);
}

/// The member that is cut off still has the old ID, and must not count for the new group.
#[test]
fn off_and_on_ends_a_wait_and_a_master_that_is_alone_with_its_id_draws_another() {
    let (mut trio, _) = with_lonely_master();
    trio.servers[0] = Server::with(&SETTINGS);
    trio.follow(0, 2);
    assert_long_doubt(&trio.servers[2], &trio.servers[0], NEW_SERVER);
    let mut master = trio.client(2);
    end_doubt(&mut master);
    granted(&mut master, "free", "bob");
    trio.wait_for_all_clear(0);
    assert_eq!(trio.group(0), trio.group(2));
    assert_ne!(trio.group(1), trio.group(2));
}

#[test]
fn off_and_on_keeps_the_id_unless_the_link_or_the_role_has_changed() {
    let trio = Trio::start();
    let group = trio.group(0);
    for number in 0..3 {
        end_doubt(&mut trio.client(number));
        assert_eq!(trio.group(number), group);
    }

    let mut linked = trio.client(1);
    switch(&mut linked, "no");
    linked.say("CLIENT KILL TYPE master");
    reaches(&mut linked, "master_link_status", "up");
    // Without a master, no all-clear gives the ID back.
    trio.signal(&[0], "STOP");
    switch(&mut linked, "yes");
    assert_eq!(trio.group(1), "new");

    let mut promoted = trio.client(2);
    switch(&mut promoted, "no");
    trio.promote(2);
    switch(&mut promoted, "yes");
    assert_eq!(trio.group(2), "new");
    assert_eq!(promoted.info("redislock_quarantine_cause"), "doubt");
}

/// If the replica ignored the all-clear, its notes would have no order, and `alice` would lose her
/// lock.
#[test]
fn a_replica_reads_an_all_clear_while_its_setting_is_off() {
    let mut trio = Trio::start();
    let mut master = trio.client(0);
    let mut replica = trio.client(1);
    trio.cut(2);
    trio.signal(&[1], "STOP");
    let mut stream = Stream::of(trio.servers[0].port());
    eventually("a question", || stream.command().contains(&b"RECOVER".into()).then_some(()));
    drop(stream);
    trio.wait_for_replicas(0, 1);
    // The master hears the answer during the pause, but sends the all-clear only after the pause.
    master.say("CLIENT PAUSE 600000 WRITE");
    trio.signal(&[1], "CONT");
    catch_up(&mut master, &mut replica);
    switch(&mut replica, "no");
    replica.say("CONFIG RESETSTAT");
    master.say("CLIENT UNPAUSE");
    // The master may not send the all-clear until its next cron. It arrives as LOCK._END.
    until("the replica reads the all-clear", || {
        replica.text("INFO commandstats").contains("cmdstat_lock._end")
    });
    switch(&mut replica, "yes");
    let token = granted(&mut master, "k", "alice");
    assert_kept(&mut trio.fail_over(), "k", token);
}

/// Without their gaps, the three servers would count as new servers that have forgotten nothing.
#[test]
fn a_crash_counts_even_if_the_setting_comes_only_after_the_start() {
    let (mut trio, _) = with_missed_grant(&[]);
    trio.servers.iter_mut().for_each(Server::kill);
    for server in &mut trio.servers {
        server.start_once_with(&[OFF, "dbfilename none.rdb"]);
        switch(&mut server.client(), "yes");
    }
    (1..3).for_each(|replica| trio.follow(replica, 0));
    trio.wait_for_replicas(0, 2);
    assert_long_doubt(&trio.servers[0], &trio.servers[2], CRASH);
}
