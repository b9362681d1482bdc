//! On a server that CI does not test, propagation uses only what the module API documents.

use super::{SETTINGS, Trio, assert_kept, confirmed};
use crate::support::config::module;
use crate::support::{Config, Group, Server, compile};

const MENTION: &str = "this release was not tested on";

fn assert_one_holder_across_a_failover(version: &str, is_newer: bool) {
    let directory = tempfile::tempdir().expect("a directory");
    let later = compile("tests/server/confirmed/later_server.c", directory.path());
    let real = module().display().to_string();
    let variables = [("REAL_MODULE", real.as_str()), ("SERVER_VERSION", version)];
    let config = Config::for_tests().module(&later).environment(&variables);
    let mut trio = Trio(Group::start(&config.with(&SETTINGS), 3));
    trio.settle(0);
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    assert_kept(&mut trio.fail_over(), "k", token);
    assert_eq!(trio.client(1).info("redislock_server_tested"), "0");
    assert_eq!(trio.client(1).info("redislock_server_newer") == "1", is_newer);
    assert_eq!(trio.servers[1].log().contains(MENTION), is_newer);
}

#[test]
fn a_later_server_keeps_one_holder_across_a_failover() {
    assert_one_holder_across_a_failover("0x630000", true);
}

#[test]
fn a_server_between_tested_ones_keeps_one_holder_and_gets_no_warning() {
    assert_one_holder_across_a_failover("0x080200", false);
}

#[test]
fn the_log_and_info_agree_on_whether_the_server_is_newer() {
    let server = Server::start();
    let is_newer = server.client().info("redislock_server_newer") == "1";
    let mention = format!("{MENTION} {},", server.version());
    assert_eq!(server.log().contains(&mention), is_newer, "{}", server.log());
}
