//! Access control lists: which commands a user can run, and which keys the user can read or write.

use super::documented::command_info;
use super::usage::Usage;
use crate::support::{Client, Server, Transcript, Version};

/// The ways in which a command can use its key, as COMMAND INFO shows them.
const READS: &str = "key RO access";
const UPDATES: &str = "key RW access update";
const REMOVES: &str = "key RW delete";

/// Returns each command that has a key, and the way in which it uses the key.
fn commands_with_keys(client: &mut Client) -> Vec<(Usage, String)> {
    let mut commands = Vec::new();
    for usage in Usage::all(client).into_iter().filter(|usage| usage.takes("key")) {
        let info = command_info(client, usage.name());
        let key_use = info.into_iter().find(|line| line.starts_with("key "));
        commands.push((usage, key_use.expect("a key")));
    }
    commands
}

/// Creates a user with the ACL rules in `rules`, and logs in the connection `user` as that user.
fn log_in(at: &mut Transcript, rules: &str) {
    at.check(&format!(
        "
        ACL SETUSER somebody reset on nopass {rules}
        user: AUTH somebody x
        "
    ));
}

/// Returns whether access was denied. If a script was denied access, the error text depends on the
/// server version.
fn is_denied(reply: &str) -> bool {
    let words = [
        "NOPERM",
        "ACL failure in script",
        "The user executing the script can't",
        "acl verification",
    ];
    words.iter().any(|words| reply.contains(words))
}

#[test]
fn commands_need_the_right_to_read_or_write_their_key() {
    let mut at = Transcript::start();
    let mut commands = commands_with_keys(&mut at.client);
    // A guarded command needs rights of its own, which `tests/server/guard/access.rs` tests.
    commands.retain(|(usage, _)| !usage.takes("command"));
    let readers = commands.iter().filter(|(_, key_use)| key_use == READS);
    let readers: String = readers.map(|(usage, _)| format!("+{} ", usage.name())).collect();
    let with_selector = format!("~b:* +@all ({readers}%R~a:*)");
    for (rules, may_read, may_update, may_remove) in [
        ("%R~a:* +@all", true, false, false),
        ("%W~a:* +@all", false, false, true),
        ("%RW~a:* +@all", true, true, true),
        ("~a:* +@all", true, true, true),
        // LOCK.ACQUIRE and LOCK.EXTEND need read and write permission from the same key pattern.
        ("%R~a:* %W~a:1 +@all", true, false, true),
        ("~b:* +@all", false, false, false),
        (with_selector.as_str(), true, false, false),
    ] {
        log_in(&mut at, &format!("&* {rules}"));
        for (usage, key_use) in &commands {
            let may = match key_use.as_str() {
                READS => may_read,
                UPDATES => may_update,
                REMOVES => may_remove,
                other => panic!("{}: {other}", usage.name()),
            };
            for call in usage.examples(&["a:1"]) {
                at.check("DEL a:1");
                let reply = at.call("user", &call);
                assert_eq!(is_denied(&reply), !may, "{rules}: {call}: {reply}");
            }
        }
    }
}

#[test]
fn commands_for_several_keys_need_permission_for_each_key() {
    let mut at = Transcript::start();
    log_in(&mut at, "~a:* ~b:* %R~c:* +@all");
    for keys in ["c:1 a:1", "a:1 c:1", "a:1 b:1 c:1", "a:1 d:1 b:1"] {
        let count = keys.split(' ').count();
        at.check(&format!(
            "
            user: LOCK.MACQUIRE {count} {keys} alice 60000  -> NOPERM...
            user: LOCK.MEXTEND {count} {keys} alice 60000   -> NOPERM...
            user: LOCK.MRELEASE {count} {keys} alice        -> NOPERM...
            "
        ));
    }
    at.check(
        "
        user: LOCK.MACQUIRE 2 a:1 b:1 c:1 60000     -> t1
        user: LOCK.MRELEASE 2 a:1 b:1 c:1           -> 1
        user: LOCK.MACQUIRE 9 c:1 d:1 alice 60000   -> ERR...
        user: LOCK.MACQUIRE x c:1 d:1 alice 60000   -> ERR...
        DBSIZE                                      -> 0
        ",
    );
}

/// If a user may read a key, a DEADLOCK error may name the waiters of that key, as LOCK.INFO does.
#[test]
fn a_deadlock_names_only_keys_that_the_user_may_read() {
    for (rules, shown) in [
        ("~a ~b", ": 'alice' waits for 'b', 'bob' waits for 'a'"),
        ("%RW~b", ": 'alice' waits for 'b'"),
    ] {
        let mut at = Transcript::start();
        log_in(&mut at, &format!("{rules} +@all"));
        at.check(&format!(
            "
            LOCK.ACQUIRE a alice 60000                      -> t1
            bob: LOCK.ACQUIRE b bob 60000                   -> u1
            bob: LOCK.ACQUIRE a bob 60000 BLOCK 0           -> waits
            user: LOCK.ACQUIRE b alice 60000 BLOCK 0        -> DEADLOCK these owners would wait for each other{shown}
            "
        ));
    }
}

/// Valkey 9.1 and newer can restrict a user to some databases.
#[test]
fn locks_in_databases_of_others_are_invisible() {
    // A selector without a rule for databases applies to all databases.
    for selector in ["", " (+ping)", " (~other +lock.info)"] {
        assert_database_1_is_invisible(&format!("~* &* +@all resetdbs db=0,2{selector}"));
    }
}

fn assert_database_1_is_invisible(rules: &str) {
    let mut at = Transcript::start();
    let rules = format!("ACL SETUSER somebody on nopass {rules}");
    if at.client.try_call(&rules.split(' ').collect::<Vec<_>>()).is_err() {
        return;
    }
    at.check(
        "
        user: AUTH somebody x
        user: LOCK.ACQUIRE shown alice 60000
        bob: LOCK.ACQUIRE wanted bob 60000
        bob: SELECT 1
        alice: SELECT 1
        alice: LOCK.ACQUIRE secret alice 60000          -> t1
        bob: LOCK.ACQUIRE secret bob 60000 BLOCK 0      -> waits
        user: LOCK.ACQUIRE wanted alice 60000 BLOCK 0   -> DEADLOCK these owners would wait for each other: 'alice' waits for 'wanted'
        LOCK.ACQUIRE wanted alice 60000 BLOCK 0         -> DEADLOCK these owners would wait for each other: 'alice' waits for 'wanted', 'bob' waits for 'secret'
        ",
    );
    let list = at.call("user", "LOCK.LIST 0");
    assert!(list.contains("shown") && !list.contains("secret"), "{list}");
    let stats = at.call("user", "LOCK.STATS");
    assert!(stats.contains("shown") && !stats.contains("secret"), "{stats}");
    at.check("alice: LOCK.RELEASE secret alice -> 1");
    at.check("bob: -> t2");
}

/// Valkey 9 creates a database when it is first selected.
#[test]
fn a_deadlock_selects_no_other_databases() {
    let mut at = Transcript::with(&["databases 10000"]);
    at.check(
        "
        LOCK.ACQUIRE a alice 60000                  -> t1
        LOCK.ACQUIRE b bob 60000                    -> u1
        LOCK.ACQUIRE b alice 60000 QUEUE 60000      -> nil
        ",
    );
    let used = |at: &mut Transcript| at.client.info("used_memory").parse::<i64>().expect("bytes");
    let before = used(&mut at);
    at.check("LOCK.ACQUIRE a bob 60000 QUEUE 60000 -> DEADLOCK...");
    let grown = used(&mut at) - before;
    assert!(grown < 2 << 20, "{grown} bytes more");
}

#[test]
fn the_channel_is_checked_with_the_present_rules_of_the_present_user() {
    let mut at = Transcript::start();
    let request = "LOCK.ACQUIRE k alice 60000 NOTIFY mine";
    let script = format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {request}");
    log_in(&mut at, "~* +@all resetchannels &mine");
    let steps = [
        ("PING", true),
        ("ACL SETUSER somebody resetchannels &other", false),
        ("RESET", true),
        ("AUTH somebody x", false),
        ("ACL SETUSER somebody (&mine)", true),
    ];
    for (step, may) in steps {
        at.call("user", step);
        assert_eq!(is_denied(&at.call("user", request)), !may, "{step}");
        assert_eq!(is_denied(&at.call("user", &script)), !may, "{step}, in a script");
        at.check("user: MULTI");
        at.call("user", request);
        assert_eq!(at.call("user", "EXEC").contains("NOPERM"), !may, "{step}, in a transaction");
    }
}

/// Redis 7.0 has no ACL categories for module commands, so a rule such as `-@write` does not forbid
/// them.
#[test]
fn categories_allow_and_forbid_the_commands() {
    let mut at = Transcript::start();
    let version = Version::of(&mut at.client);
    for (rules, call, may) in [
        ("~* +@all -@write", "LOCK.ACQUIRE k alice 1000", false),
        ("~* +@all -@write", "LOCK.RELEASE k alice", false),
        ("~* +@all -@write", "LOCK.GUARD k 5 SET string x", false),
        ("~* +@all -@write", "LOCK.COMMIT k 5 2 GET string", false),
        ("~* +@all -@write", "LOCK.FENCE k", true),
        ("~* +@all -@read", "LOCK.INFO k", false),
        ("~* +@all -@blocking", "LOCK.ACQUIRE k alice 1000", false),
    ] {
        log_in(&mut at, rules);
        let may = may || !version.lets_modules_name_categories();
        assert_eq!(is_denied(&at.call("user", call)), !may, "{rules}: {call}");
    }
}

#[test]
fn the_category_redislock_is_all_that_a_user_of_locks_needs() {
    let rules = "on nopass ~a:* -@all +@redislock";
    let server = Server::start();
    if !Version::of(&mut server.client()).lets_modules_add_categories() {
        return;
    }
    // The server reads the ACL rules in its configuration before the module adds the category
    // `@redislock`.
    let mut at = Transcript::with(&[&format!("user app {rules}")]);
    at.check(
        "
        app: AUTH app x
        app: LOCK.ACQUIRE a:1 alice 60000   -> t1
        app: LOCK.EXTEND a:1 alice 60000    -> 1
        app: LOCK.FENCE a:1                 -> t1
        app: LOCK.INFO a:1
        app: LOCK.HELP
        app: LOCK.GUARD a:1 t1 SET a:2 x    -> NOPERM...
        app: GET a:1                        -> NOPERM...
        app: LOCK.ACQUIRE b:1 alice 60000   -> NOPERM...
        app: LOCK.RELEASE a:1 alice         -> 1
        ",
    );
}

#[test]
fn users_cannot_access_the_locks_of_others() {
    let mut at = Transcript::start();
    let library = "#!lua name=any\nredis.register_function('any', function(keys, args) \
                   return redis.call(unpack(args)) end)";
    at.client.call(&["FUNCTION", "LOAD", library]);
    at.check("LOCK.ACQUIRE b:1 alice 60000 -> t1");
    log_in(&mut at, "~a:* &* +@all");
    at.check("user: LOCK.ACQUIRE a:1 alice 60000 -> u1");
    let before = at.client.text("DEBUG DIGEST");
    let commands = commands_with_keys(&mut at.client);
    for call in commands.iter().flat_map(|(usage, _)| usage.examples(&["a:1", "b:1"])) {
        let replies = [
            at.call("user", &call),
            at.call("user", &format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {call}")),
            at.call("user", &format!("FCALL any 0 {call}")),
        ];
        assert!(replies.iter().all(|reply| is_denied(reply)), "{call}: {replies:?}");
        at.check(&format!(
            "
            user: MULTI
            user: {call}    -> NOPERM...
            user: EXEC      -> EXECABORT...
            "
        ));
    }
    assert_eq!(at.client.text("DEBUG DIGEST"), before);
}

/// Redis 8.6 and newer check permissions only when a command is queued. Older servers check them
/// again at EXEC.
#[test]
fn exec_checks_the_same_permissions_as_for_set() {
    let mut at = Transcript::start();
    log_in(&mut at, "~a:* +@all");
    at.check(
        "
        user: MULTI
        user: SET a:1 value                     -> QUEUED
        user: LOCK.ACQUIRE a:2 alice 60000      -> QUEUED
        ACL SETUSER somebody resetkeys ~b:*
        ",
    );
    at.call("user", "EXEC");
    assert_eq!(at.client.number("EXISTS a:1"), at.client.number("EXISTS a:2"));
}

/// The server checks permissions when a client requests a lock, not when the lock is granted.
#[test]
fn a_waiter_leaves_the_queue_when_its_user_is_deleted_or_its_connection_is_killed() {
    for command in ["ACL DELUSER somebody", "CLIENT KILL USER somebody"] {
        let mut at = Transcript::start();
        at.check("LOCK.ACQUIRE k alice 60000 -> t1");
        log_in(&mut at, "~* +@all");
        at.check(&format!(
            "
            user: LOCK.ACQUIRE k bob 60000 BLOCK 0      -> waits
            ACL SETUSER somebody resetkeys
            user: PING                                  -> waits
            {command}
            user:                                       -> closed
            LOCK.RELEASE k alice                        -> 1
            LOCK.FENCE k                                -> nil
            "
        ));
    }
}

/// Operators watch the ACL log for attacks.
#[test]
fn a_permitted_request_adds_nothing_to_the_acl_log() {
    let mut at = Transcript::start();
    log_in(&mut at, "~* &* +lock.acquire");
    at.check(
        "
        user: LOCK.ACQUIRE k alice 60000 SESSION                    -> t1
        user: LOCK.ACQUIRE k alice 60000 QUEUE 1000 NOTIFY channel  -> t1
        ACL LOG                                                     -> []
        ",
    );
}
