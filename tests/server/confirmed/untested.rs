//! On a server that CI does not test, propagation uses only what the module API documents.

use super::{SETTINGS, Trio, assert_kept, confirmed};
use crate::support::config::module;
use crate::support::{Config, Group, Server, compile};

const MENTION: &str = "this release was not tested on";

#[test]
fn a_later_server_keeps_one_holder_across_a_failover() {
    let directory = tempfile::tempdir().expect("a directory");
    let later = compile("tests/server/confirmed/later_server.c", directory.path());
    let real = module().display().to_string();
    let config = Config::for_tests().module(&later).environment(&[("REAL_MODULE", &real)]);
    let mut trio = Trio(Group::start(&config.with(&SETTINGS), 3));
    trio.settle(0);
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    assert_kept(&mut trio.fail_over(), "k", token);
    assert_eq!(trio.client(1).info("redislock_server_tested"), "0");
    assert!(trio.servers[1].log().contains(MENTION));
}

#[test]
fn the_log_and_info_agree_on_whether_the_server_is_tested() {
    let server = Server::start();
    let is_tested = server.client().info("redislock_server_tested") == "1";
    let mention = format!("{MENTION} {},", server.version());
    assert_eq!(server.log().contains(&mention), !is_tested, "{}", server.log());
}
