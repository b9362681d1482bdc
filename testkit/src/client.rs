//! A client with a method for each type of reply.
//!
//! The `redis` crate only parses the replies. Its connections fail if a signal interrupts a read,
//! and a test program gets SIGCHLD whenever one of its servers stops or ends.

use super::resp::Wire;
use super::{eventually, until};
use redis::{ErrorKind, RedisError, Value};

/// A connection to a server.
pub struct Client {
    wire: Wire,
}

impl Client {
    /// Connects, or returns `None` if no server is listening.
    pub fn try_connect(port: u16) -> Option<Self> {
        let mut wire = Wire::with_buffer(port, 1 << 14).ok()?;
        // Any reply shows that the server has accepted the connection.
        wire.send_command(&[b"CLIENT", b"ID"]).ok()?;
        wire.raw_reply().ok()?;
        Some(Self { wire })
    }

    /// Sends a command and returns its reply, which may be an error.
    pub fn try_call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Value, RedisError> {
        self.wire.send_command(&Vec::from_iter(words.iter().map(AsRef::as_ref)))?;
        redis::parse_redis_value(&self.wire.raw_reply()?)?.extract_error()
    }

    /// Sends a command. Panics if the reply is an error.
    pub fn call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Value {
        self.try_call(words).unwrap_or_else(|error| panic!("{}: {error}", shown(words)))
    }

    /// Sends a command, given as one line with spaces between its arguments. Panics if the reply is
    /// an error.
    pub fn say(&mut self, line: &str) -> Value {
        self.call(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Repeats a command until its reply is not an error. A server refuses most commands while it
    /// loads its data.
    pub fn insist(&mut self, line: &str) -> Value {
        let words = Vec::from_iter(line.split_whitespace());
        eventually(line, || self.try_call(&words).ok())
    }

    /// Sends a command and returns its reply, which must be an integer.
    pub fn number(&mut self, line: &str) -> i64 {
        match self.say(line) {
            Value::Int(number) => number,
            other => panic!("{line}: {other:?}"),
        }
    }

    /// Sends a command and returns its reply, which must be an integer or nil.
    pub fn number_or_nil(&mut self, line: &str) -> Option<i64> {
        match self.say(line) {
            Value::Int(number) => Some(number),
            Value::Nil => None,
            other => panic!("{line}: {other:?}"),
        }
    }

    /// Sends a command and returns its reply, which must be text.
    pub fn text(&mut self, line: &str) -> String {
        match self.say(line) {
            Value::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Value::SimpleString(text) => text,
            Value::VerbatimString { text, .. } => text,
            Value::Okay => "OK".into(),
            other => panic!("{line}: {other:?}"),
        }
    }

    /// Sends a command and returns its reply, which must be a bulk string.
    pub fn bytes<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Vec<u8> {
        match self.call(words) {
            Value::BulkString(bytes) => bytes,
            other => panic!("{}: {other:?}", shown(words)),
        }
    }

    /// Sends a command that must fail, and returns the error.
    pub fn error<W: AsRef<[u8]>>(&mut self, words: &[W]) -> String {
        match self.try_call(words) {
            Ok(value) => panic!("{}: no error but {value:?}", shown(words)),
            Err(error) => error_line(&error),
        }
    }

    /// Sends a command line that must fail, and returns the error.
    pub fn error_of(&mut self, line: &str) -> String {
        self.error(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Sends `LOCK.ACQUIRE`. Returns the token, or `None` if the lock was not granted.
    pub fn acquire(&mut self, key: &str, owner: &str, ttl_ms: u64) -> Option<i64> {
        self.number_or_nil(&format!("LOCK.ACQUIRE {key} {owner} {ttl_ms}"))
    }

    /// Sends a `LOCK.ACQUIRE` that must succeed, and returns the token.
    pub fn acquired(&mut self, key: &str, owner: &str, ttl_ms: u64) -> i64 {
        self.acquire(key, owner, ttl_ms).unwrap_or_else(|| panic!("{owner} did not get {key}"))
    }

    /// Acquires a free lock, and pauses writes until CLIENT UNPAUSE. One transaction does both, so
    /// even a short lease cannot expire before the pause.
    pub fn acquire_and_pause(&mut self, key: &str, owner: &str, ttl_ms: u64) {
        self.say("MULTI");
        self.say(&format!("LOCK.ACQUIRE {key} {owner} {ttl_ms}"));
        self.say("CLIENT PAUSE 600000 WRITE");
        let replies = self.say("EXEC");
        let is_granted = matches!(replies.as_sequence(), Some([Value::Int(_), Value::Okay]));
        assert!(is_granted, "{replies:?}");
    }

    pub fn release(&mut self, key: &str, owner: &str) -> i64 {
        self.number(&format!("LOCK.RELEASE {key} {owner}"))
    }

    /// Sends `LOCK.FENCE key`. Returns the lowest live token, or `None` if nobody holds the lock.
    pub fn fence(&mut self, key: &str) -> Option<i64> {
        self.number_or_nil(&format!("LOCK.FENCE {key}"))
    }

    /// Returns whether a token is live.
    pub fn is_live(&mut self, key: &str, token: i64) -> bool {
        self.number(&format!("LOCK.FENCE {key} {token}")) == 1
    }

    /// Sends a command and returns its reply, which must be a list of strings.
    pub fn texts(&mut self, line: &str) -> Vec<String> {
        let Value::Array(values) = self.say(line) else {
            panic!("{line}: no list");
        };
        let text = |value| match value {
            Value::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            other => panic!("{line}: {other:?}"),
        };
        values.into_iter().map(text).collect()
    }

    /// Returns the value of an INFO field.
    pub fn info(&mut self, field: &str) -> String {
        let section = match field {
            "blocked_clients" | "connected_clients" => "clients",
            field if field.starts_with("redislock_") => "redislock",
            _ => "everything",
        };
        let text = self.text(&format!("INFO {section}"));
        let mut lines = text.lines().filter_map(|line| line.split_once(':'));
        let found = lines.find(|(name, _)| *name == field);
        found.unwrap_or_else(|| panic!("INFO has no {field}")).1.trim().to_owned()
    }

    /// Waits until an INFO field has this value.
    pub fn wait_for(&mut self, field: &str, value: &str) {
        until(&format!("{field} is {value}"), || self.info(field) == value);
    }

    pub fn exists(&mut self, key: &str) -> bool {
        self.number(&format!("EXISTS {key}")) == 1
    }
}

fn shown<W: AsRef<[u8]>>(words: &[W]) -> String {
    let words: Vec<String> =
        words.iter().map(|word| word.as_ref().escape_ascii().to_string()).collect();
    words.join(" ")
}

/// Returns an error as the server sent it: the code and the text.
pub fn error_line(error: &RedisError) -> String {
    assert_ne!(error.kind(), ErrorKind::Io, "the connection broke: {error}");
    let code = error.code().unwrap_or("ERR");
    match error.detail() {
        Some(detail) => format!("{code} {detail}"),
        None => code.to_owned(),
    }
}
