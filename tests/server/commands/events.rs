//! Tests keyspace events, the slow log and the latency monitor.

use crate::support::eventually::within;
use crate::support::{Transcript, compile, patience, until};

/// Starts a server that publishes all keyspace events. The connection `listener` subscribes to the
/// events of locks.
fn listen() -> Transcript {
    let mut at = Transcript::with(&["notify-keyspace-events KEA"]);
    at.check("listener: PSUBSCRIBE __keyevent@*__:lock.* __keyspace@*__:k");
    at.check("listener: -> [psubscribe, __keyspace@*__:k, 2]");
    at
}

/// Returns the keyspace events since the last call, such as `keyspace@0__:k lock.acquire`.
fn events(at: &mut Transcript) -> Vec<String> {
    let event = |message: String| {
        let mut parts = message.trim_matches(['[', ']']).split(", ").skip(2);
        let channel = parts.next().expect("a channel");
        let text = parts.next().expect("a text");
        format!("{} {text}", channel.trim_start_matches("__"))
    };
    at.pushes("listener").into_iter().map(event).collect()
}

/// Returns the lock events since the last call, such as `acquire k`.
fn lock_events(at: &mut Transcript) -> Vec<String> {
    let events = events(at).into_iter();
    events.filter_map(|event| Some(event.strip_prefix("keyevent@0__:lock.")?.to_owned())).collect()
}

#[test]
fn each_event_is_published_for_the_key_and_for_its_kind() {
    let mut at = listen();
    at.check("LOCK.ACQUIRE k alice 60000 -> t1");
    assert_eq!(events(&mut at), ["keyspace@0__:k lock.acquire", "keyevent@0__:lock.acquire k"]);
    at.check(
        "
        SELECT 3
        LOCK.ACQUIRE other alice 60000
        ",
    );
    assert_eq!(events(&mut at), ["keyevent@3__:lock.acquire other"]);
}

/// Starts a server with a module that runs a command when it receives a keyspace event.
fn beside_a_writer() -> Transcript {
    let directory = tempfile::tempdir().expect("a directory");
    let module = compile("tests/server/commands/writer.c", directory.path());
    Transcript::with(&["notify-keyspace-events Ed", &format!("loadmodule {}", module.display())])
}

#[test]
fn another_module_can_delete_a_lock_during_its_event() {
    beside_a_writer().check(
        "
        ON lock.acquire DEL
        LOCK.ACQUIRE k alice 60000                  -> t1
        EXISTS k                                    -> 0
        LOCK.ACQUIRE k alice 60000                  -> t2
        ON lock.extend DEL
        LOCK.EXTEND k alice 90000                   -> 1
        EXISTS k                                    -> 0
        LOCK.ACQUIRE k alice 60000 SHARED           -> t3
        LOCK.ACQUIRE k bob 60000 SHARED             -> t4
        carol: LOCK.ACQUIRE k carol 60000 BLOCK 0   -> waits
        ON lock.release DEL
        LOCK.RELEASE k alice                        -> 1
        carol:                                      -> t5
        LOCK.FENCE k                                -> t5
        ",
    );
}

/// Two leases expire within the transaction, so one command ends both holds. The end of the second
/// hold must not delete the value that has replaced the lock.
#[test]
fn another_module_can_replace_a_lock_between_two_events() {
    beside_a_writer().check(
        "
        ON lock.expire SET value
        MULTI
        LOCK.ACQUIRE k carol 60000 SHARED
        LOCK.ACQUIRE k alice 50 SHARED
        LOCK.ACQUIRE k bob 50 SHARED
        DEBUG SLEEP 0.06
        LOCK.EXTEND k carol 60000
        EXEC
        GET k                                       -> value
        ",
    );
}

#[test]
fn every_change_of_a_lock_is_an_event() {
    let mut at = listen();
    for (calls, expected) in [
        ("LOCK.ACQUIRE k alice 60000", "acquire k"),
        ("LOCK.EXTEND k alice 90000", "extend k"),
        ("LOCK.RELEASE k alice", "release k"),
        ("LOCK.ACQUIRE k alice 9 \n EXISTS k => 0", "acquire k, expire k"),
        (
            "bob: LOCK.ACQUIRE k bob 60000 SESSION \n bob: CLOSE \n EXISTS k => 0",
            "acquire k, expire k",
        ),
        ("LOCK.ACQUIRE k alice 60000 \n DEL k", "acquire k, break k"),
        ("LOCK.ACQUIRE k alice 60000 \n RENAME k other \n DEL other", "acquire k, break k"),
        (
            "LOCK.ACQUIRE k alice 60000 \n MULTI \n DEL k \n LOCK.ACQUIRE k bob 60000 \n EXEC
             LOCK.RELEASE k bob",
            "acquire k, break k, acquire k, release k",
        ),
        (
            "LOCK.ACQUIRE k alice 60000
             bob: LOCK.ACQUIRE k bob 60000 BLOCK 0 -> waits
             LOCK.RELEASE k alice
             bob: -> ...",
            "acquire k, release k, acquire k",
        ),
    ] {
        at.check(calls);
        // With I/O threads, a client can get its reply before the listener gets the event.
        let mut seen = Vec::new();
        within(patience(), || {
            seen.extend(lock_events(&mut at));
            (seen.join(", ").len() >= expected.len()).then_some(())
        });
        assert_eq!(seen.join(", "), expected, "{calls}");
    }
}

#[test]
fn calls_that_change_nothing_cause_no_events() {
    let mut at = listen();
    at.check("LOCK.ACQUIRE k alice 60000");
    events(&mut at);
    at.check(
        "
        LOCK.ACQUIRE k bob 1000
        LOCK.EXTEND k bob 1000
        LOCK.RELEASE k bob
        LOCK.FENCE k
        LOCK.INFO k
        LOCK.ACQUIRE k bob 0    -> ERR...
        ",
    );
    assert_eq!(events(&mut at), [""; 0]);
}

#[test]
fn events_of_locks_belong_to_the_class_of_modules() {
    let mut at = listen();
    at.check("CONFIG SET notify-keyspace-events KEg$");
    at.check("LOCK.ACQUIRE k alice 60000");
    assert_eq!(events(&mut at), [""; 0]);
    at.check("CONFIG SET notify-keyspace-events KEd");
    at.check("LOCK.RELEASE k alice");
    assert_eq!(lock_events(&mut at), ["release k"]);
}

/// If a wait counted as the time of its command, each round would be in both logs. So one round
/// without an entry is proof, however long a busy machine delays the commands of the others.
#[test]
fn a_client_that_waits_is_not_a_slow_command() {
    let settings = ["slowlog-log-slower-than 300000", "latency-monitor-threshold 300"];
    let mut at = Transcript::with(&settings);
    until("a round leaves both logs empty", || {
        at.forget_tokens();
        at.check(
            "
            SLOWLOG RESET
            LATENCY RESET
            LOCK.ACQUIRE k alice 60000              -> t1
            bob: LOCK.ACQUIRE k bob 60000 BLOCK 0   -> waits
            LOCK.EXTEND k alice 600 EXACT           -> 1
            bob:                                    -> t2
            LOCK.RELEASE k bob                      -> 1
            ",
        );
        at.call("", "SLOWLOG LEN") == "0" && at.call("", "LATENCY LATEST") == "[]"
    });
    at.server.assert_healthy();
}
