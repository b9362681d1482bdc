//! Everyday events block no key, and no holder loses its lock. The tests run without TLS, with TLS,
//! and in a cluster.

use super::group::{CLUSTER, Node, certificates, form_cluster, join, two_channels};
use super::{assert_kept, confirmed, shut_down};
use crate::support::catch_up;
use std::path::Path;

const HELD: &str = "{foo}held";
const RELEASED: &str = "{foo}released";

/// Runs a sequence on a master and its two replicas.
fn run(sequence: fn(&mut [Node; 3]), settings: &[&str], certificates: Option<&Path>) {
    let mut nodes = [(); 3].map(|()| Node::new(settings, certificates));
    if nodes[0].is_cluster() {
        form_cluster(&mut nodes);
    }
    join(&mut nodes);
    sequence(&mut nodes);
}

/// Makes a module with one test for each deployment.
macro_rules! in_each_deployment {
    ($name:ident, $sequence:ident) => {
        mod $name {
            use super::*;

            #[test]
            fn plain() {
                run($sequence, &[], None);
            }

            #[test]
            fn with_tls() {
                if let Some(folder) = certificates() {
                    run($sequence, &["tls-replication yes"], Some(folder.path()));
                }
            }

            #[test]
            fn in_a_cluster() {
                run($sequence, &CLUSTER, None);
            }
        }
    };
}

in_each_deployment!(a_clean_restart_is_harmless, restart);
in_each_deployment!(a_crash_without_an_aof_is_harmless, crash);
in_each_deployment!(a_failover_is_harmless, fail_over);
in_each_deployment!(a_release_waits_for_the_only_replica, release_with_one_replica);

#[test]
fn a_crash_is_harmless_with_swapdb() {
    run(crash, &["repl-diskless-sync yes", "repl-diskless-load swapdb"], None);
}

#[test]
fn a_crash_is_harmless_with_two_channels_for_replication() {
    if let Some(line) = two_channels() {
        run(crash, &[&line, "repl-diskless-sync yes"], None);
    }
}

#[test]
fn a_full_master_of_a_cluster_takes_over_the_newer_copy() {
    run(fail_over_to_a_full_server, &CLUSTER, None);
}

fn release(master: &mut Node) -> i64 {
    confirmed(&mut master.admin, &format!("LOCK.RELEASE {RELEASED} alice"))
}

/// Checks that `alice` still has the lock with this token, and that the released lock is free.
fn assert_harmless(master: &mut Node, token: i64) {
    master.is_ready();
    assert_kept(&mut master.admin, HELD, token);
    assert!(!master.admin.exists(RELEASED), "a released lock has returned");
    assert!(master.acquired(RELEASED, "bob") > token);
    assert_eq!(master.admin.info("redislock_forced_breaks"), "0");
    master.server.assert_healthy();
}

/// The notes of both replicas have a lock that is released after the restart.
fn restart([master, replicas @ ..]: &mut [Node; 3]) {
    master.acquired(RELEASED, "alice");
    let token = master.acquired(HELD, "alice");
    for replica in replicas.iter_mut() {
        catch_up(&mut master.admin, &mut replica.admin);
        replica.server.signal("STOP");
    }
    shut_down(&mut master.server);
    master.start_again();
    master.reaches("redislock_locks", "2");
    let error = master.admin.error_of(&format!("LOCK.RELEASE {RELEASED} alice"));
    assert!(error.starts_with("UNBLOCKED "), "{error}");
    replicas.iter().for_each(|replica| replica.server.signal("CONT"));
    assert_harmless(master, token);
}

/// The master's RDB file has the released lock, and lacks the held lock.
fn crash([master, replicas @ ..]: &mut [Node; 3]) {
    master.acquired(RELEASED, "alice");
    master.admin.say("SAVE");
    release(master);
    let token = master.acquired(HELD, "alice");
    replicas.iter_mut().for_each(|replica| catch_up(&mut master.admin, &mut replica.admin));
    master.server.kill();
    master.start_again();
    assert_harmless(master, token);
}

/// Kills the master after `new` has missed a release and a grant. Returns the token of the grant.
fn miss_and_kill(old: &mut Node, new: &mut Node) -> i64 {
    old.acquired(RELEASED, "alice");
    old.leave_behind(new);
    release(old);
    let token = old.acquired(HELD, "alice");
    old.server.kill();
    new.server.signal("CONT");
    token
}

fn fail_over([old, new, other]: &mut [Node; 3]) {
    let token = miss_and_kill(old, new);
    new.take_over(other);
    assert_harmless(new, token);
}

fn fail_over_to_a_full_server([old, new, other]: &mut [Node; 3]) {
    let token = miss_and_kill(old, new);
    new.admin.say("CONFIG SET maxmemory 1");
    new.take_over(other);
    new.is_ready();
    assert!(new.admin.error_of("SET {foo}data 1").starts_with("OOM "));
    assert_eq!(new.admin.fence(HELD), Some(token));
    new.admin.say("CONFIG SET maxmemory 0");
    assert_harmless(new, token);
}

fn release_with_one_replica([master, replica, gone]: &mut [Node; 3]) {
    master.acquired(RELEASED, "alice");
    gone.server.kill();
    master.reaches("redislock_one_holder", "only one replica");
    replica.server.signal("STOP");
    let error = master.admin.error_of(&format!("LOCK.RELEASE {RELEASED} alice"));
    assert!(error.starts_with("UNBLOCKED "), "{error}");
    replica.server.signal("CONT");
    assert_eq!(release(master), 0);
    assert_eq!(replica.admin.number("DBSIZE"), 0);
}
