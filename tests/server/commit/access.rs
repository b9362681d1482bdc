//! `LOCK.COMMIT` runs nothing unless the ACL rules allow each of its commands.

use super::counted;
use crate::guard::access::{CALLS, is_denied};
use crate::support::{Transcript, compile};

#[test]
fn a_commit_allows_exactly_what_the_user_may_do() {
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE a:k alice 600000 -> t1");
    for (rules, keys) in [
        ("~a:* +@all", ["a:1", "b:1"]),
        ("%R~r:* %W~w:* ~a:* +@all", ["r:1", "w:1"]),
        ("~* +lock.commit +incr +set +del", ["a:1", "b:1"]),
        ("~a:* +@all (~b:* +get +set)", ["a:1", "b:1"]),
    ] {
        at.check(&format!("ACL SETUSER somebody reset on nopass {rules}\nuser: AUTH somebody x"));
        let mut denied = 0;
        for call in CALLS {
            for (one, two) in keys.iter().flat_map(|one| keys.map(|two| (one, two))) {
                let call = call.replace("{1}", one).replace("{2}", two);
                let alone = is_denied(&at.call("user", &call));
                let commit = format!("LOCK.COMMIT a:k t1 {}", counted(&["INCR a:n", &call]));
                let reply = at.call("user", &commit);
                assert_eq!(is_denied(&reply), alone, "{rules}: {call}: {reply}");
                assert!(!alone || !at.client.exists("a:n"), "{rules}: {call}: {reply}");
                assert!(!alone || reply.contains("command 2"), "{reply}");
                denied += usize::from(alone);
                at.client.say(&format!("DEL a:n {one} {two}"));
            }
        }
        assert!(0 < denied && denied < CALLS.len() * 4, "{rules}: {denied}");
    }
    at.server.assert_healthy();
}

#[test]
fn a_forbidden_command_has_the_same_entry_in_the_acl_log_as_a_guarded_one() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE a:k alice 600000   -> t1
        ACL SETUSER somebody on nopass ~a:* +@all -lpush
        user: AUTH somebody x
        ",
    );
    for (call, cause) in [
        ("LPUSH a:list x", "reason, command, context, module, object, lpush"),
        ("MSET a:1 x b:2 y", "reason, key, context, module, object, b:2"),
    ] {
        let guard = format!("LOCK.GUARD a:k t1 {call}");
        let commit = format!("LOCK.COMMIT a:k t1 {}", counted(&["INCR a:n", call, "GET c:3"]));
        for request in [guard, commit] {
            at.check("ACL LOG RESET");
            assert!(is_denied(&at.call("user", &request)));
            let log = at.call("", "ACL LOG");
            assert!(log.starts_with(&format!("[[count, 1, {cause}, username, somebody")), "{log}");
            assert_eq!(log.matches("username").count(), 1, "{log}");
        }
    }
    at.check("DBSIZE -> 1\nuser: LOCK.COMMIT a:k t1 2 INCR a:n -> [1]");
    at.server.assert_healthy();
}

#[test]
fn a_script_commits_with_the_permissions_of_its_caller() {
    let script =
        "return redis.pcall('LOCK.COMMIT', 'a:k', ARGV[1], 2, 'INCR', 'a:n', 2, 'INCR', ARGV[2])";
    let mut at = Transcript::start();
    at.check(&format!(
        "
        LOCK.ACQUIRE a:k alice 600000       -> t1
        ACL SETUSER somebody on nopass ~a:* +@all
        AUTH somebody x
        EVAL \"{script}\" 0 t1 b:n        -> NOPERM LOCK.COMMIT has run nothing...
        EVAL \"{script}\" 0 t1 a:n        -> [1, 2]
        "
    ));
}

#[test]
fn the_user_of_another_module_commits_what_it_may_run() {
    let directory = tempfile::tempdir().expect("a directory");
    let module = compile("tests/server/commit/login.c", directory.path());
    let mut at = Transcript::with(&[&format!("loadmodule {}", module.display())]);
    at.check(
        "
        LOCK.ACQUIRE k alice 600000                 -> t1
        LOGIN
        LOCK.COMMIT k t1 2 INCR n 3 LPUSH list a    -> NOPERM LOCK.COMMIT has run nothing...
        EXISTS n list                               -> 0
        ",
    );
    let has_dry_run = at.server.version().lets_modules_check_calls();
    let reply = if has_dry_run { "[1, 1]" } else { "NOPERM..." };
    at.check(&format!("LOCK.COMMIT k t1 2 INCR n 3 RPUSH list a -> {reply}"));
    at.server.assert_healthy();
}

#[test]
fn release_needs_the_permission_of_lock_release_on_the_key() {
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE k alice 600000 -> t1");
    for rules in ["%R~k ~n +@all", "~* +@all -lock.release"] {
        at.check(&format!(
            "
            ACL SETUSER somebody reset on nopass {rules}
            user: AUTH somebody x
            user: LOCK.COMMIT k t1 RELEASE 2 INCR n -> NOPERM LOCK.COMMIT has run nothing: RELEASE needs the permission to run LOCK.RELEASE on the key
            user: LOCK.COMMIT k t1 2 GET n          -> [nil]
            "
        ));
    }
    at.check(
        "
        ACL SETUSER somebody reset on nopass ~k ~n +lock.commit +lock.release +incr
        user: LOCK.COMMIT k t1 RELEASE 2 INCR n     -> [1]
        EXISTS k                                    -> 0
        ",
    );
    at.server.assert_healthy();
}
