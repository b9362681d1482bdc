//! The command filter takes only answers, and only the answer to the latest question counts.

use super::group::{Node, join};
use crate::support::{Stream, eventually, until};
use redis::Value;
use redis_lock_core::{Answer, Content, Details, Message, Summary};

/// Reads the next question and the secret from a replication stream.
fn question(stream: &mut Stream) -> (u128, Vec<u8>) {
    eventually("a question", || {
        let words = stream.command();
        let (message, secret) = words.get(5)?.split_last_chunk::<16>()?;
        let Message::Ask(question) = Message::decode(message)? else { return None };
        Some((question, secret.to_vec()))
    })
}

/// Answers like two replicas without a gap. Returns whether the filter has taken the answers.
fn answer(node: &mut Node, question: u128, secret: &[u8]) -> bool {
    let replies = [1, 2].map(|nonce| {
        let content = Content::Summary(Summary::default(), Some(Details::default()));
        let answer = Answer { question, nonce, content };
        let key = [b"{redislock}:", &answer.encode()[..], secret].concat();
        node.admin.try_call(&[&b"RESTORE"[..], &key, b"0", b"no dump"])
    });
    replies.iter().all(|reply| *reply == Ok(Value::SimpleString("PONG".into())))
}

#[test]
fn an_answer_needs_the_secret_and_the_question() {
    let mut master = Node::with(&[]);
    let mut stream = Stream::of(master.server.port());
    // The master asks again from time to time, so the right answer can come too late.
    eventually("the right answer ends the doubt", || {
        let (question, secret) = question(&mut stream);
        for byte in [0, 15] {
            let mut wrong = secret.clone();
            wrong[byte] ^= 1;
            assert!(!answer(&mut master, question, &wrong));
        }
        assert!(answer(&mut master, question ^ 1, &secret));
        assert!(answer(&mut master, question ^ (1 << 127), &secret));
        assert_eq!(master.admin.info("redislock_quarantine_cause"), "doubt");
        assert!(answer(&mut master, question, &secret));
        (master.admin.info("redislock_quarantine_cause") == "none").then_some(())
    });
}

/// A replica takes over the secret of its master whatever its own setting is. So the test knows the
/// secret of a server on which the setting is off.
#[test]
fn the_filter_exists_only_while_the_setting_is_on() {
    let mut master = Node::with(&[]);
    let mut replica = Node::with(&["redislock.confirm-grants no"]);
    replica.follow(&mut master);
    replica.reaches("master_link_status", "up");
    for (number, is_on) in [false, true, false].into_iter().enumerate() {
        let value = if is_on { "yes" } else { "no" };
        replica.admin.say(&format!("CONFIG SET redislock.confirm-grants {value}"));
        let (question, secret) = question(&mut Stream::of(master.server.port()));
        master.admin.say(&format!("SET marker{number} x"));
        eventually("the replica has the question", || {
            replica.admin.exists(&format!("marker{number}")).then_some(())
        });
        assert_eq!(answer(&mut replica, question, &secret), is_on);
    }
}

/// Reads only this module's line, because Redis 8 lists its own modules too.
fn has_filter(node: &mut Node) -> bool {
    let modules = node.admin.text("INFO modules");
    let line = modules.lines().find(|line| line.starts_with("module:name=redislock,"));
    !line.expect("the module's line").contains(",filters=0,")
}

#[test]
fn the_filter_and_its_secret_end_when_no_answer_is_due() {
    let mut nodes = [(); 3].map(|()| Node::with(&[]));
    join(&mut nodes);
    let [master, replica, _] = &mut nodes;
    let (_, old_secret) = question(&mut Stream::of(master.server.port()));
    assert!(has_filter(master));
    until("the filters end", || !has_filter(master) && !has_filter(replica));

    // An answer is a lock without holds, like a lock that was renamed.
    master.acquired("k", "alice");
    let script = "redis.call('RENAME', 'k', 'empty') return redis.call('DUMP', 'empty')";
    let dump = master.admin.bytes(&["EVAL", script, "0"]);
    let late = [&b"{redislock}:answer"[..], &old_secret].concat();
    assert!(master.admin.try_call(&[&b"RESTORE"[..], &late, b"0", &dump]).is_err());
    assert_eq!(master.admin.texts("KEYS {redislock}:*"), [""; 0]);
    master.admin.call(&[&b"RESTORE"[..], b"other", b"0", &dump]);

    let (_, new_secret) = question(&mut Stream::of(master.server.port()));
    assert_ne!(new_secret, old_secret);
    assert!(has_filter(master));
    master.reaches("redislock_one_holder", "ok");
}

#[test]
fn restore_and_migrate_work_as_before() {
    let mut from = Node::with(&[]);
    let mut to = Node::with(&[]);
    for key in ["k", "{redislock}:0", "{redislock}:a-name-of-more-than-sixteen-bytes"] {
        from.admin.say(&format!("SET {key} value"));
        let dump = from.admin.bytes(&["DUMP", key]);
        from.admin.say(&format!("MIGRATE 127.0.0.1 {} {key} 0 60000", to.server.port()));
        from.admin.call(&[b"RESTORE".as_slice(), key.as_bytes(), b"0", &dump]);
        for node in [&mut from, &mut to] {
            assert_eq!(node.admin.text(&format!("GET {key}")), "value");
        }
    }
}
