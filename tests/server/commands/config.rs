//! Tests module loading and the `redislock.*` settings.

use crate::support::config::module;
use crate::support::{Server, Transcript, Version, check_with};
use std::fs;

#[test]
fn all_settings_have_their_defaults() {
    check_with(
        &[],
        "
        CONFIG GET redislock.max-ttl-ms         -> [redislock.max-ttl-ms, 86400000]
        CONFIG GET redislock.max-waiters        -> [redislock.max-waiters, 10000]
        CONFIG GET redislock.max-queued         -> [redislock.max-queued, 1000000]
        CONFIG GET redislock.replicate-queue    -> [redislock.replicate-queue, no]
        CONFIG GET redislock.quarantine         -> [redislock.quarantine, no]
        CONFIG GET redislock.allow-second-holder -> [redislock.allow-second-holder, no]
        CONFIG GET redislock.confirm-grants     -> [redislock.confirm-grants, no]
        CONFIG GET redislock.deadlock-check     -> [redislock.deadlock-check, yes]
        CONFIG GET redislock.retire             -> [redislock.retire, no]
        CONFIG GET redislock.stats-patterns     -> [redislock.stats-patterns, ]
        ",
    );
    let names = Server::start().client().texts("CONFIG GET redislock.*");
    assert_eq!(names.len(), 2 * 10, "{names:?}");
}

#[test]
fn bad_values_are_refused() {
    check_with(
        &[],
        "
        CONFIG SET redislock.max-ttl-ms 0               -> ERR CONFIG SET failed (possibly related to argument 'redislock.max-ttl-ms') - argument must be between 1 and 315360000000 inclusive
        CONFIG SET redislock.max-ttl-ms 315360000001    -> ERR...
        CONFIG SET redislock.max-ttl-ms 5s              -> ERR...
        CONFIG SET redislock.max-waiters -1             -> ERR...
        CONFIG SET redislock.confirm-grants unset       -> ERR CONFIG SET failed (possibly related to argument 'redislock.confirm-grants') - argument(s) must be one of the following: no, yes, no
        CONFIG SET redislock.quarantine maybe           -> ERR...
        CONFIG GET redislock.max-ttl-ms                 -> [redislock.max-ttl-ms, 86400000]
        ",
    );
    let mut server = Server::start();
    server.kill();
    server.configure(&["redislock.max-waiters -1"]);
    let log = server.start_and_fail();
    assert!(log.contains("redislock.max-waiters") && log.contains("between 0 and"), "{log}");
}

#[test]
fn config_rewrite_keeps_the_settings() {
    let mut at = Transcript::with(&["redislock.max-ttl-ms 777"]);
    at.check(
        "
        CONFIG SET redislock.max-waiters 5
        CONFIG SET redislock.quarantine yes
        CONFIG REWRITE
        ",
    );
    at.server.kill();
    assert_eq!(at.server.start_on_file_or_end(), None);
    Transcript::on(at.server).check(
        "
        CONFIG GET redislock.max-ttl-ms     -> [redislock.max-ttl-ms, 777]
        CONFIG GET redislock.max-waiters    -> [redislock.max-waiters, 5]
        CONFIG GET redislock.quarantine     -> [redislock.quarantine, yes]
        ",
    );
}

/// Starts a server that has not loaded the module, but allows MODULE LOAD.
fn without_module() -> Transcript {
    let mut server = Server::with(&["enable-module-command yes"]);
    server.kill();
    assert_eq!(server.start_without_module_or_end(), None);
    Transcript::on(server)
}

/// If a module subscribes to events and then fails to load, Redis 7.0 crashes at the next event.
#[test]
fn a_failed_load_does_no_harm() {
    let mut at = without_module();
    let path = module().display().to_string();
    at.check(&format!(
        "
        SET redislock.key x
        MODULE LOAD {path} quarantine yes                               -> ERR Error loading...
        MODULE LOADEX {path} CONFIG redislock.max-ttl-ms 0              -> ERR Error loading...
        FLUSHALL
        SAVE
        SET string x
        FLUSHALL
        MODULE LOADEX {path} CONFIG redislock.max-ttl-ms 5000           -> OK
        LOCK.ACQUIRE k alice 5001                                       -> ERR...
        LOCK.ACQUIRE k alice 5000                                       -> t1
        "
    ));
    assert!(at.server.log().contains("it takes no arguments"), "the log says why");
    at.server.assert_healthy();
}

#[test]
fn a_loaded_module_can_neither_be_unloaded_nor_loaded_again() {
    let path = module().display().to_string();
    check_with(
        &["enable-module-command yes"],
        &format!(
            "
            LOCK.ACQUIRE k alice 60000              -> t1
            bob: LOCK.ACQUIRE k bob 60000 BLOCK 0   -> waits
            MODULE UNLOAD redislock                 -> ERR...
            MODULE LOAD {path}                      -> ERR...
            LOCK.RELEASE k alice                    -> 1
            bob:                                    -> t2
            "
        ),
    );
}

/// CONFIG REWRITE adds a `loadmodule` line to redis.conf, even if an included file already has one.
#[test]
fn a_server_that_loads_the_module_twice_logs_which_lines_to_remove() {
    let mut server = Server::start();
    server.kill();
    let module = module().display().to_string();
    let conf = server.conf_path();
    let included = server.directory().join("modules.conf");
    fs::write(&included, format!("loadmodule {module}\n")).expect("our own file");
    server.configure(&[&format!("include {}", included.display())]);
    assert_eq!(server.start_without_module_or_end(), None);
    server.client().say("CONFIG REWRITE");
    server.kill();
    assert!(server.start_on_file_or_end().is_some(), "the server runs");
    let log = server.log();
    let conf = conf.display();
    let reason =
        format!("loaded from {module}. Keep only one `loadmodule` line for it, in {conf},");
    assert!(log.contains(&reason), "{log}");
    fs::write(&included, "").expect("our own file");
    assert_eq!(server.start_on_file_or_end(), None);
    server.client().acquired("k", "alice", 60_000);
}

#[test]
fn the_log_says_what_the_server_does_not_support() {
    let server = Server::start();
    let version = Version::of(&mut server.client());
    let log = server.log();
    for (limit, is_expected) in [
        ("commands of modules are in no ACL category", !version.lets_modules_name_categories()),
        ("clients see the internal commands LOCK._*", !version.hides_internal_commands()),
    ] {
        assert_eq!(log.contains(limit), is_expected, "{limit}: {log}");
    }
}
