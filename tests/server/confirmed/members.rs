//! Rules 3 and 7: a server counts only in the group whose all-clear it has got.

use super::reasons::{NEW_SERVER, OTHER_GROUP, assert_long_doubt};
use super::{
    OFF, SETTINGS, Trio, assert_kept, confirmed, granted, reaches, shut_down, switch,
    with_lonely_master, with_missed_grant,
};
use crate::support::{Group, Server};

fn without_the_setting() -> Server {
    Server::with(&[&SETTINGS[..], &[OFF]].concat())
}

/// Makes the member that knows the lock follow the master of `with_lonely_master`. The master's
/// other replica is server 0.
fn assert_the_member_ends_the_wait(trio: &Trio, token: i64) {
    let group = trio.group(1);
    trio.follow(1, 2);
    assert_kept(&mut trio.client(2), "k", token);
    reaches(&mut trio.client(0), "redislock_group", &group);
    reaches(&mut trio.client(2), "redislock_one_holder", "ok");
}

#[test]
fn three_new_servers_get_one_id() {
    let trio = Trio(Group { servers: Vec::from_iter((0..3).map(|_| Server::with(&SETTINGS))) });
    for number in 0..3 {
        assert_eq!(trio.group(number), "new");
        assert_eq!(trio.client(number).info("redislock_gap_left_ms"), "602000");
    }
    (1..3).for_each(|replica| trio.follow(replica, 0));
    trio.settle(0);
    let group = trio.group(0);
    assert!(group.len() == 16 && u64::from_str_radix(&group, 16).is_ok(), "{group}");
    assert_eq!([trio.group(1), trio.group(2)], [&*group; 2]);
}

#[test]
fn the_id_outlasts_a_failover_a_restart_and_a_crash() {
    let mut trio = Trio::start();
    let group = trio.group(0);
    trio.fail_over();
    trio.servers[0].start_again();
    shut_down(&mut trio.servers[1]);
    trio.servers[1].start_again();
    (0..3).for_each(|number| assert_eq!(trio.group(number), group, "server {number}"));
}

#[test]
fn a_spare_does_not_count() {
    let (mut trio, token) = with_lonely_master();
    trio.servers[0] = Server::with(&SETTINGS);
    trio.follow(0, 2);
    assert_long_doubt(&trio.servers[2], &trio.servers[0], NEW_SERVER);
    assert_eq!(trio.group(0), "new");
    assert_the_member_ends_the_wait(&trio, token);
}

#[test]
fn an_empty_replica_that_gets_the_setting_late_does_not_count() {
    let (mut trio, token) = with_lonely_master();
    trio.servers[0] = without_the_setting();
    switch(&mut trio.client(0), "yes");
    trio.follow(0, 2);
    assert_long_doubt(&trio.servers[2], &trio.servers[0], NEW_SERVER);
    assert_the_member_ends_the_wait(&trio, token);
}

#[test]
fn an_empty_master_that_gets_the_setting_late_does_not_count() {
    let (mut trio, token) = with_missed_grant(&[]);
    trio.cut(1);
    trio.servers[0] = without_the_setting();
    let mut master = trio.client(0);
    switch(&mut master, "yes");
    trio.follow(2, 0);
    assert_long_doubt(&trio.servers[0], &trio.servers[2], NEW_SERVER);
    trio.follow(1, 0);
    assert_kept(&mut master, "k", token);
}

#[test]
fn replicas_of_another_group_do_not_count_and_their_notes_are_ignored() {
    let mut strangers = Trio::start();
    confirmed(&mut strangers.client(0), "LOCK.ACQUIRE foreign carol 600000");
    strangers.catch_up();
    let (mut trio, token) = with_lonely_master();
    assert_ne!(strangers.group(0), trio.group(2));
    let port = trio.servers[2].port();
    for replica in 1..3 {
        strangers.client(replica).say(&format!("REPLICAOF 127.0.0.1 {port}"));
    }
    trio.wait_for_replicas(2, 2);
    assert_long_doubt(&trio.servers[2], &strangers.servers[2], OTHER_GROUP);

    strangers.servers[1].kill();
    trio.servers[0] = strangers.servers.remove(2);
    assert_the_member_ends_the_wait(&trio, token);
    granted(&mut trio.client(2), "foreign", "bob");
}

#[test]
fn a_holder_keeps_its_lock_while_each_server_is_replaced_in_turn() {
    let mut trio = Trio::start();
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    for replica in 1..3 {
        trio.servers[replica] = Server::with(&SETTINGS);
        trio.follow(replica, 0);
        trio.settle(0);
    }
    let mut master = trio.fail_over();
    trio.servers[0] = Server::with(&SETTINGS);
    trio.follow(0, 2);
    trio.settle(2);
    assert_kept(&mut master, "k", token);
}
