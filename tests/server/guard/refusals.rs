//! Calls that `LOCK.GUARD` refuses.

use super::alone_and_beside;
use crate::support::Transcript;

/// Tests only a sample of commands, because `scan.rs` covers every command of the server.
#[test]
fn a_refusal_says_why_the_command_does_not_run() {
    alone_and_beside(|settings| {
        let mut at = Transcript::with(settings);
        at.check(
            "
            LOCK.ACQUIRE k alice 60000  -> t1
            replica: SYNC
            ",
        );
        for (command, reason) in [
            ("KEYS *", "this command names no key, or is newer than the module"),
            ("SCAN 0", "this command names no key, or is newer than the module"),
            ("LOCK.INFO k", "this command belongs to a module, so use a script with LOCK.FENCE"),
            ("BLPOP list 0", "this command can block"),
            ("XREAD BLOCK 0 STREAMS stream $", "this command can block"),
            ("LOCK.RELEASE k alice", "this command belongs to a module"),
            ("LOCK.GUARD k t1 SET string x", "this command belongs to a module"),
            ("EVAL \"return 1\" 0", "use a script with LOCK.FENCE"),
            ("EVAL_RO \"return 1\" 0", "use a script with LOCK.FENCE"),
            ("MEMORY PURGE", "use a script with LOCK.FENCE"),
            ("MEMORY", "use a script with LOCK.FENCE"),
            (
                "MULTI",
                "put the commands into one LOCK.COMMIT, without MULTI and EXEC, or use a ...",
            ),
            ("exec", "put the commands into one LOCK.COMMIT, without MULTI and EXEC, or use a ..."),
            ("SUBSCRIBE channel", "use a script with LOCK.FENCE"),
            ("CONFIG SET maxmemory 1", "use a script with LOCK.FENCE"),
            ("FLUSHALL", "use a script with LOCK.FENCE"),
            ("SHUTDOWN", "use a script with LOCK.FENCE"),
            ("VADD vectors VALUES 3 1 2 3 a CAS", "this ..."),
            ("NOTHING x", "this server has no such command"),
            ("\"\" x", "this server has no such command"),
            ("SET\0 x", "this server has no such command"),
        ] {
            at.check(&format!(
                "LOCK.GUARD k t1 {command} -> ERR LOCK.GUARD runs plain data commands only: {reason}"
            ));
            at.check("PING -> PONG");
        }
        at.check(
            "
            replica:        -> []
            LOCK.FENCE k    -> t1
            ",
        );
        at.server.assert_healthy();
    });
}

/// The server takes such a name for SET only if their hashes collide, so the test tries many names.
#[test]
fn a_name_with_a_zero_byte_is_no_command() {
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE k alice 600000 -> t1");
    let refusal = "ERR LOCK.GUARD runs plain data commands only: this server has no such command";
    for suffix in 0..3000 {
        at.check(&format!("LOCK.GUARD k t1 SET\0{suffix} x -> {refusal}"));
    }
}

#[test]
fn a_guarded_command_that_the_server_lacks_is_named() {
    alone_and_beside(|settings| {
        let mut at = Transcript::with(settings);
        at.check("LOCK.ACQUIRE k alice 60000 -> t1");
        for command in ["HEXPIRE", "DELEX", "DELIFEQ", "HTTL", "DIGEST"] {
            let alone = at.call("", command);
            let guarded = at.call("", &format!("LOCK.GUARD k t1 {command}"));
            assert_eq!(guarded, alone, "{command}");
        }
    });
}

#[test]
fn no_command_runs_on_the_key_of_the_lock() {
    alone_and_beside(|settings| {
        let mut at = Transcript::with(settings);
        at.check(
            "
            SET string x
            RPUSH list 1
            LOCK.ACQUIRE k alice 60000  -> t1
            ",
        );
        for command in [
            "DEL k",
            "DEL string k",
            "SET k x",
            "EXPIRE k 1",
            "RENAME string k",
            "RENAME k string",
            "MSET string 1 k 2",
            "SUNIONSTORE string k",
            "ZUNIONSTORE string 2 other k",
            "SORT list STORE k",
            "SORT list STORE by STORE k",
            "SORT list STORE limit STORE k",
            "SORT list STORE\0 k",
            "SORT list BY store GET store LIMIT 0 1 store k",
            "COPY string k DB 1",
        ] {
            at.check(&format!(
                "LOCK.GUARD k t1 {command} -> ERR LOCK.GUARD cannot change the key of the lock"
            ));
        }
        at.check(
            "
            GET string      -> x
            LOCK.FENCE k    -> t1
            ",
        );
    });
}

/// `make bench-instructions` checks that the cost of these calls grows only with their length.
#[test]
fn long_calls_are_refused() {
    alone_and_beside(|settings| {
        let mut at = Transcript::with(settings);
        at.check(
            "
            LOCK.ACQUIRE k alice 600000     -> t1
            ACL SETUSER somebody on nopass ~app:* ~k +lock.guard
            user: AUTH somebody x
            ",
        );
        for call in [
            format!("XREAD {} STREAMS {}", "NOACK ".repeat(60_000), "app:x ".repeat(60_000)),
            "LOCK.GUARD k 5 ".repeat(50_000) + "SET string x",
            format!("DEL {}", "app:x ".repeat(100_000)),
        ] {
            let reply = at.call("user", &format!("LOCK.GUARD k t1 {call}"));
            assert!(reply.starts_with("ERR") || reply.starts_with("NOPERM"), "{reply}");
        }
        at.server.assert_healthy();
    });
}
