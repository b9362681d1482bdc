//! Commands that fail or have nothing to do must not change anything.

use super::usage::{Usage, example, internal_names};
use crate::support::Transcript;
use std::collections::BTreeSet;

/// Checks that the commands in `transcript` change neither keys nor leases, and send nothing to the
/// replicas. `alice` holds the lock `held`, and the key `free` does not exist.
fn check_without_effect(transcript: &str) {
    check_each_command(|_| Vec::new(), transcript);
}

/// Does the same as [`check_without_effect`], and also checks the lines that `lines_of` returns for
/// each command.
fn check_each_command(lines_of: impl Fn(&Usage) -> Vec<String>, transcript: &str) {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE held alice 600000  -> t1
        SET string 1
        RPUSH list 1
        HSET hash field 1
        SADD set 1
        ZADD sorted 1 one
        XADD stream * field 1
        replica: SYNC
        ",
    );
    let state = |at: &mut Transcript| {
        (at.client.text("DEBUG DIGEST"), at.client.info("rdb_changes_since_last_save"))
    };
    let before = state(&mut at);
    for usage in Usage::all(&mut at.client) {
        at.check(&lines_of(&usage).join("\n"));
    }
    at.check(transcript);
    assert_eq!(state(&mut at), before);
    at.check("replica: -> []");
    assert!(at.client.left_ms("held") <= 600_000);
    at.server.assert_healthy();
}

#[test]
fn calls_that_find_nothing_to_do_have_no_effect() {
    check_without_effect(
        "
        LOCK.ACQUIRE held bob 86400000              -> nil
        LOCK.RELEASE held bob                       -> 0
        LOCK.RELEASE held alice TOKEN 5             -> 0
        LOCK.RELEASE free alice                     -> 0
        LOCK.EXTEND held bob 86400000               -> 0
        LOCK.EXTEND held alice 86400000 TOKEN 5     -> 0
        LOCK.EXTEND free alice 1000                 -> 0
        LOCK.EXTEND free alice 1000 RAISE 5         -> nil
        LOCK.CHANGE held alice 5 SHARED             -> STALE ...
        LOCK.CHANGE free alice 5                    -> STALE ...
        LOCK.FENCE free                             -> nil
        LOCK.FENCE held 5                           -> 0
        LOCK.MACQUIRE 2 free held bob 86400000      -> nil
        LOCK.MRELEASE 2 free held bob               -> 0
        LOCK.MEXTEND 2 free held alice 86400000     -> 0
        LOCK.INFO free
        LOCK.INFO held
        LOCK.LIST 0
        LOCK.STATS
        LOCK.STATS RESET
        ",
    );
}

#[test]
fn each_command_needs_its_arguments() {
    let without_last_argument = |usage: &Usage| {
        let shortest = usage.shortest();
        let Some((form, _)) = shortest.trim_end().rsplit_once(' ') else { return Vec::new() };
        let call = example(form, &["held"]);
        let name = usage.name().to_lowercase();
        vec![format!("{call} -> ERR wrong number of arguments for '{name}' command")]
    };
    check_each_command(
        without_last_argument,
        "
        LOCK.MACQUIRE 2 held alice 1000 -> ERR wrong number of arguments for 'lock.macquire' command
        LOCK.HELP held                  -> ERR wrong number of arguments for 'lock.help' command
        ",
    );
}

#[test]
fn the_syntax_of_options_is_checked() {
    check_without_effect(
        "
        LOCK.RELEASE held alice NX      -> ERR syntax error: 'NX' is not part of LOCK.RELEASE key owner [TOKEN token] [CANCEL ms]
        LOCK.FENCE held 5 6             -> ERR syntax error: '6' is not part of LOCK.FENCE key [token]
        LOCK.EXTEND held alice 9 SHARED -> ERR syntax error: 'SHARED' is not part of LOCK.EXTEND key owner ttl-ms [[TOKEN token] [EXACT] [NOTIFY channel] | RAISE token]
        LOCK.ACQUIRE free alice 9 NX    -> ERR syntax error: 'NX' is not part of LOCK.ACQUIRE key owner ttl-ms [BLOCK timeout-ms | [QUEUE keep-ms] [NOTIFY channel] | BLOCK timeout-ms NOTIFY channel] [SESSION] [SHARED | LIMIT n] [COOLDOWN ms] [RAISE token]
        LOCK.ACQUIRE free alice 9 \"\"              -> ERR syntax error: '' is not part...
        LOCK.ACQUIRE free alice 9 TOKEN 5           -> ERR syntax error: 'TOKEN' is not part...
        LOCK.ACQUIRE free alice 9 BLOCK 5 NX        -> ERR syntax error: 'NX' is not part...
        LOCK.ACQUIRE free alice 9 SHARED 3          -> ERR syntax error: '3' is not part...
        LOCK.MEXTEND 1 held alice 9 RAISE 5         -> ERR syntax error: 'RAISE' is not part...
        LOCK.CHANGE held alice 5 BLOCK 9            -> ERR syntax error: 'BLOCK' is not part of LOCK.CHANGE key owner token [SHARED | LIMIT n]
        LOCK.CHANGE held alice 5 SHARED LIMIT 2     -> ERR syntax error: use either SHARED or LIMIT
        LOCK.CHANGE held alice 5 LIMIT 0            -> ERR LIMIT must be from 1 to 1024
        LOCK.CHANGE held alice SHARED               -> ERR value is not an integer or out of range: token is...
        LOCK.INFO held free                         -> ERR syntax error: 'free' is not part of LOCK.INFO key [OWNER owner] [COUNT n]
        LOCK.LIST 0 free                            -> ERR syntax error: 'free' is not part of LOCK.LIST cursor [MATCH pattern] [WAITING] [COUNT n]

        LOCK.ACQUIRE free alice 9 SHARED shared     -> ERR syntax error: SHARED appears twice
        LOCK.ACQUIRE free alice 9 SESSION SESSION   -> ERR syntax error: SESSION appears twice
        LOCK.ACQUIRE free alice 9 LIMIT 3 LIMIT 3   -> ERR syntax error: LIMIT appears twice
        LOCK.ACQUIRE free alice 9 COOLDOWN 5 COOLDOWN 5     -> ERR syntax error: COOLDOWN appears twice
        LOCK.ACQUIRE free alice 9 BLOCK 5 SHARED BLOCK 5    -> ERR syntax error: BLOCK appears twice
        LOCK.ACQUIRE free alice 9 QUEUE 5 QUEUE 5   -> ERR syntax error: QUEUE appears twice
        LOCK.RELEASE held alice TOKEN 5 TOKEN 5     -> ERR syntax error: TOKEN appears twice
        LOCK.RELEASE held alice CANCEL 5 CANCEL 5   -> ERR syntax error: CANCEL appears twice
        LOCK.EXTEND held alice 9 EXACT EXACT        -> ERR syntax error: EXACT appears twice
        LOCK.EXTEND held alice 9 RAISE 5 RAISE 5    -> ERR syntax error: RAISE appears twice
        LOCK.ACQUIRE free alice 9 SHARED LIMIT 3    -> ERR syntax error: use either SHARED or LIMIT
        LOCK.ACQUIRE free alice 9 LIMIT 3 SHARED    -> ERR syntax error: use either SHARED or LIMIT
        LOCK.ACQUIRE free alice 9 BLOCK 5 QUEUE 5   -> ERR syntax error: use either BLOCK or QUEUE
        LOCK.EXTEND held alice 9 RAISE 5 TOKEN 5    -> ERR syntax error: use either TOKEN or RAISE
        LOCK.EXTEND held alice 9 RAISE 5 EXACT      -> ERR syntax error: use either EXACT or RAISE
        LOCK.EXTEND held alice 9 RAISE 5 NOTIFY c   -> ERR syntax error: use either NOTIFY or RAISE

        LOCK.ACQUIRE free alice 9 BLOCK     -> ERR syntax error: BLOCK needs a value
        LOCK.ACQUIRE free alice 9 LIMIT     -> ERR syntax error: LIMIT needs a value
        LOCK.ACQUIRE free alice 9 COOLDOWN  -> ERR syntax error: COOLDOWN needs a value
        LOCK.ACQUIRE free alice 9 QUEUE     -> ERR syntax error: QUEUE needs a value
        LOCK.ACQUIRE free alice 9 QUEUE 5 NOTIFY    -> ERR syntax error: NOTIFY needs a value
        LOCK.RELEASE held alice TOKEN       -> ERR syntax error: TOKEN needs a value
        LOCK.RELEASE held alice CANCEL      -> ERR syntax error: CANCEL needs a value
        LOCK.EXTEND held alice 9 RAISE      -> ERR syntax error: RAISE needs a value
        LOCK.INFO held OWNER                -> ERR wrong number of arguments for 'lock.info' command
        LOCK.INFO held COUNT                -> ERR syntax error: COUNT needs a value
        LOCK.LIST 0 MATCH                   -> ERR syntax error: MATCH needs a value
        LOCK.STATS MATCH                    -> ERR syntax error: MATCH needs a value
        LOCK.STATS RESET MATCH seat:*       -> ERR syntax error: use either RESET or MATCH
        ",
    );
}

#[test]
fn numbers_must_be_integers_in_range() {
    check_without_effect(
        "
        LOCK.ACQUIRE free alice 1.5             -> ERR value is not an integer or out of range: ttl-ms is a number of milliseconds, such as 30000
        LOCK.EXTEND held alice +9               -> ERR value is not an integer or out of range: ttl-ms...
        LOCK.EXTEND held alice \"\"             -> ERR value is not an integer or out of range: ttl-ms...
        LOCK.ACQUIRE free alice 9 BLOCK 1s      -> ERR value is not an integer or out of range...
        LOCK.ACQUIRE free alice 9 LIMIT three   -> ERR value is not an integer or out of range...
        LOCK.ACQUIRE free alice 9 COOLDOWN 1e3  -> ERR value is not an integer or out of range...
        LOCK.RELEASE held alice TOKEN 05        -> ERR value is not an integer or out of range...
        LOCK.EXTEND held alice 9 RAISE 0x5      -> ERR value is not an integer or out of range...
        LOCK.FENCE held 9223372036854775808     -> ERR value is not an integer or out of range: token is the number that LOCK.ACQUIRE returned

        LOCK.MACQUIRE two free held alice 9     -> ERR value is not an integer or out of range: numkeys is the number of keys that follow

        LOCK.ACQUIRE free alice 0                           -> ERR ttl-ms must be from 1 to 86400000 (redislock.max-ttl-ms)
        LOCK.ACQUIRE free alice 86400001                    -> ERR ttl-ms must be from 1...
        LOCK.EXTEND held alice -1                           -> ERR ttl-ms must be from 1...
        LOCK.EXTEND held alice 9223372036854775807          -> ERR ttl-ms must be from 1...
        LOCK.ACQUIRE free alice 9 LIMIT 0                   -> ERR LIMIT must be from 1 to 1024
        LOCK.ACQUIRE free alice 9 LIMIT 1025                -> ERR LIMIT must be from 1 to 1024
        LOCK.ACQUIRE free alice 9 LIMIT 4294967297          -> ERR LIMIT must be from 1 to 1024
        LOCK.ACQUIRE free alice 9 COOLDOWN -1               -> ERR COOLDOWN must be from 0 to 315360000000 milliseconds
        LOCK.ACQUIRE free alice 9 BLOCK 315360000001        -> ERR BLOCK must be from 0 to 315360000000 milliseconds
        LOCK.ACQUIRE free alice 9 QUEUE 0                   -> ERR keep-ms must be from 1 to 86400000 (redislock.max-ttl-ms)
        LOCK.RELEASE held alice CANCEL -1                   -> ERR CANCEL must be from 0 to 315360000000 milliseconds
        LOCK.MRELEASE 0 held alice                          -> ERR numkeys must be from 1 to 64
        LOCK.MRELEASE 65 held alice                         -> ERR numkeys must be from 1 to 64
        LOCK.INFO held COUNT 0                              -> ERR COUNT must be from 1 to 10000
        LOCK.LIST 0 COUNT 10001                             -> ERR COUNT must be from 1 to 10000
        LOCK.LIST -1                                        -> ERR invalid cursor
        LOCK.RELEASE held alice TOKEN 0                     -> ERR token must be from 1 to 9007199254740991
        LOCK.EXTEND held alice 9 RAISE 9007199254740992     -> ERR token must be from 1 to 9007199254740991
        LOCK.FENCE held -1                                  -> ERR token must be from 1 to 9007199254740991
        ",
    );
}

#[test]
fn owners_and_channels_have_1_to_512_bytes() {
    for name in ["\"\"".to_owned(), "o".repeat(513), "o".repeat(100_000)] {
        let with_bad_owner = |usage: &Usage| {
            let forms = usage.forms().into_iter().filter(|form| form.contains(" owner "));
            let Some(form) = forms.min_by_key(String::len) else { return Vec::new() };
            let line = |key| {
                let call = example(&form, &[key]).replace("alice", &name);
                format!("{call} -> ERR owner must have 1 to 512 bytes")
            };
            vec![line("free"), line("held")]
        };
        let call = format!("LOCK.ACQUIRE free alice 9 QUEUE 9 NOTIFY {name}");
        let with_bad_channel = format!("{call} -> ERR channel must have 1 to 512 bytes");
        check_each_command(with_bad_owner, &with_bad_channel);
    }
}

#[test]
fn a_key_of_another_type_is_not_a_lock() {
    const ERROR: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
    let on_other_types = |usage: &Usage| {
        let mut calls = BTreeSet::new();
        if usage.takes("key") {
            for key in ["string", "list", "hash", "set", "sorted", "stream"] {
                calls.extend(usage.examples(&["free", key]));
                calls.extend(usage.examples(&["held", key]));
            }
        }
        calls.iter().map(|call| format!("{call} -> {ERROR}")).collect()
    };
    check_each_command(on_other_types, "");
}

/// The `LOCK._*` commands are only for replication and persistence files. Redis 8 hides them from
/// clients.
#[test]
fn clients_cannot_send_internal_commands_in_any_way() {
    let refusals = [
        "only a master or a persistence file may send this command",
        "unknown command",
        "unknown redis command",
        "not allowed from script",
        "lock.guard runs plain data commands only",
        "lock.commit has run nothing",
    ];
    let mut at = Transcript::start();
    at.check("LOCK.ACQUIRE held alice 600000 -> t1");
    let before = at.client.text("DEBUG DIGEST");
    for name in internal_names(at.server.client()) {
        let call = &format!("{name} held 5");
        let script = format!("return redis.call('{}')", call.replace(' ', "', '"));
        at.check("tx: MULTI -> OK");
        let replies = [
            at.call("", call),
            at.call("tx", call) + &at.call("tx", "EXEC"),
            at.call("", &format!("EVAL \"{script}\" 0")),
            at.call("", &format!("LOCK.GUARD held t1 {call}")),
            at.call("", &format!("LOCK.COMMIT held t1 3 {call}")),
        ];
        for reply in replies {
            let is_refused = refusals.iter().any(|refusal| reply.to_lowercase().contains(refusal));
            assert!(is_refused, "{call}: {reply}");
        }
    }
    assert_eq!(at.client.text("DEBUG DIGEST"), before);
}
