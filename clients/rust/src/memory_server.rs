//! The server of the locks in memory.

use crate::background::Background;
use crate::clock::{BootTime, Clock};
use crate::error::{Error, ErrorKind};
use crate::mutex::lock;
use crate::subscription::Channels;
use redis::{Arg, Cmd, Value};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

/// A request that may have a hold.
pub(crate) trait Holder: Send + Sync {
    /// Marks the hold as lost, if it has this token.
    fn lose(&self, token: i64);
}

/// Chooses the reply to the words of a guarded command.
type GuardReply = Arc<dyn Fn(&[String]) -> Value + Send + Sync>;

/// A hold, or a position in the queue if it has no token.
struct Entry {
    keys: Vec<Vec<u8>>,
    owner: Vec<u8>,
    limit: usize,
    token: Option<i64>,
    until: BootTime,
    /// Wakes the waiters when the lease ends.
    timer: Option<Background>,
}

impl Entry {
    fn has(&self, key: &[u8]) -> bool {
        self.keys.iter().any(|own| own == key)
    }
}

#[derive(Default)]
struct State {
    /// In the order of their first requests.
    entries: Vec<Entry>,
    last_token: i64,
    writes: Vec<Vec<String>>,
    guard_reply: Option<GuardReply>,
    requests: Vec<Weak<dyn Holder>>,
}

impl State {
    /// Returns the holders of a key, and the waiters for which all earlier entries leave room.
    fn admitted(&self, key: &[u8]) -> impl Iterator<Item = &Entry> {
        let mut limit = usize::MAX;
        let users = self.entries.iter().filter(|entry| entry.has(key));
        users.enumerate().map_while(move |(earlier, entry)| {
            limit = limit.min(entry.limit);
            (earlier < limit).then_some(entry)
        })
    }
}

/// Executes the commands of the crate as a server would.
pub(crate) struct Server {
    pub channels: Arc<Channels>,
    state: Mutex<State>,
}

impl Server {
    pub fn new() -> Self {
        Self { channels: Arc::new(Channels::new()), state: Mutex::default() }
    }

    pub fn writes(&self) -> Vec<Vec<String>> {
        self.state().writes.clone()
    }

    pub fn set_guard_reply(&self, reply: GuardReply) {
        self.state().guard_reply = Some(reply);
    }

    /// Ends all holds of a key, and tells their holders. Returns whether there were any.
    pub fn lose(&self, key: &[u8]) -> bool {
        let mut state = self.state();
        let holds = self.remove(&mut state, |entry| entry.token.is_some() && entry.has(key));
        for request in state.requests.iter().filter_map(Weak::upgrade) {
            holds.iter().filter_map(|entry| entry.token).for_each(|token| request.lose(token));
        }
        // A grant can still be on its way to the caller.
        for entry in &holds {
            self.channels.listeners.wake(&entry.owner);
        }
        !holds.is_empty()
    }

    /// Lets [`Server::lose`] reach the hold of a request.
    pub fn watch(&self, request: Weak<dyn Holder>) {
        let requests = &mut self.state().requests;
        requests.retain(|request| request.strong_count() > 0);
        requests.push(request);
    }

    pub fn execute(self: &Arc<Self>, command: &Cmd) -> Result<Value, Error> {
        let words: Vec<_> = command.args_iter().map(bytes).collect();
        let name = &words[0];
        if name == b"LOCK.GUARD" || name == b"LOCK.COMMIT" {
            let token = number(&words[2]);
            self.check_token(&words[1], token)?;
            return match &words[3..] {
                rest if name == b"LOCK.GUARD" => self.guard(rest),
                [option, rest @ ..] if option == b"RELEASE" => {
                    let replies = self.commit(rest);
                    self.remove(&mut self.state(), |entry| entry.token == Some(token));
                    replies
                }
                rest => self.commit(rest),
            };
        }
        let mut state = self.state();
        let (keys, rest) = match name.starts_with(b"LOCK.M") {
            true => words[2..].split_at(number(&words[1])),
            false => words[1..].split_at(1),
        };
        let owner = &rest[0];
        let options = &rest[1..];
        let option = |name: &str| options.iter().position(|word| word == name.as_bytes());
        let is_own = |entry: &Entry| entry.owner == *owner && entry.keys == keys;
        if name.ends_with(b"RELEASE") {
            let was_held = self.remove(&mut state, is_own).iter().any(|own| own.token.is_some());
            return Ok(Value::Int(was_held.into()));
        }
        let until = Clock::Runtime.now() + Duration::from_millis(number(&options[0]));
        if name.ends_with(b"EXTEND") {
            let hold = state.entries.iter_mut().find(|it| is_own(it) && it.token.is_some());
            let Some(hold) = hold else { return Ok(Value::Int(0)) };
            self.lease(hold, if option("EXACT").is_some() { until } else { until.max(hold.until) });
            return Ok(Value::Int(1));
        }
        let index = state.entries.iter().position(is_own).unwrap_or(state.entries.len());
        let is_new = index == state.entries.len();
        if is_new {
            let limit = match option("LIMIT") {
                Some(index) => number(&options[index + 1]),
                None if option("SHARED").is_some() => usize::MAX,
                None => 1,
            };
            let owner = owner.clone();
            let keys = keys.to_vec();
            state.entries.push(Entry { keys, owner, limit, token: None, until, timer: None });
        }
        let has_room = keys.iter().all(|key| state.admitted(key).any(is_own));
        if state.entries[index].token.is_none() && has_room {
            state.last_token += 1;
            state.entries[index].token = Some(state.last_token);
        }
        let token = state.entries[index].token;
        match (token, option("QUEUE")) {
            (Some(_), _) => self.lease(&mut state.entries[index], until),
            // A position lasts as long as a lease, so that it survives a jump of the clock too.
            (None, Some(_)) => state.entries[index].until = until,
            (None, None) if is_new => _ = self.remove(&mut state, is_own),
            (None, None) => {}
        }
        Ok(token.map_or(Value::Nil, Value::Int))
    }

    fn check_token(&self, key: &[u8], token: i64) -> Result<(), Error> {
        if self.state().entries.iter().any(|entry| entry.token == Some(token) && entry.has(key)) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Lost, "STALE the token is not live"))
    }

    /// Treats the commands of a commit as guarded ones.
    fn commit(&self, words: &[Vec<u8>]) -> Result<Value, Error> {
        let mut rest = if words[0] == b"REPLICAS" { &words[2..] } else { words };
        let mut replies = Vec::new();
        while let [count, later @ ..] = rest {
            let command;
            (command, rest) = later.split_at(number(count));
            let reply = self.guard(command).map_err(|error| {
                let at = replies.len() + 1;
                let start =
                    format!("HALTED at command {at}, so only the commands before it have run");
                Error::new(ErrorKind::Halted, format!("{start}: {error}"))
            });
            replies.push(reply?);
        }
        Ok(Value::Array(replies))
    }

    fn guard(&self, command: &[Vec<u8>]) -> Result<Value, Error> {
        let mut state = self.state();
        let words = Vec::from_iter(command.iter().map(|word| String::from_utf8_lossy(word).into()));
        state.writes.push(words.clone());
        let Some(reply) = state.guard_reply.clone() else { return Ok(Value::Okay) };
        // The test's function may use the locks.
        drop(state);
        reply(&words).extract_error().map_err(|error| Error::from_redis("MemoryLocks", error))
    }

    fn lease(self: &Arc<Self>, hold: &mut Entry, until: BootTime) {
        let server = Arc::downgrade(self);
        hold.until = until;
        hold.timer = Some(Background::spawn(async move {
            tokio::time::sleep(until.left()).await;
            let Some(server) = server.upgrade() else { return };
            drop(server.state());
        }));
    }

    /// Locks the state, and removes what has expired.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        let now = Clock::Runtime.now();
        self.remove(&mut state, |entry| entry.until <= now);
        state
    }

    /// Returns the entries that it has removed, and wakes the waiters that can now get their locks.
    fn remove(&self, state: &mut State, matches: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let removed: Vec<_> = state.entries.extract_if(.., |entry| matches(entry)).collect();
        // Among shared entries, all waiters were admitted before.
        let is_shared = |entry: &Entry| entry.limit == usize::MAX;
        if removed.is_empty() || removed.iter().chain(&state.entries).all(is_shared) {
            return removed;
        }
        for key in removed.iter().flat_map(|entry| &entry.keys) {
            for waiter in state.admitted(key).filter(|entry| entry.token.is_none()) {
                self.channels.listeners.wake(&waiter.owner);
            }
        }
        removed
    }
}

fn bytes(argument: Arg<&[u8]>) -> Vec<u8> {
    if let Arg::Simple(bytes) = argument { bytes.to_vec() } else { Vec::new() }
}

/// Parses a number that the crate has written.
fn number<T: std::str::FromStr + Default>(word: &[u8]) -> T {
    String::from_utf8_lossy(word).parse().unwrap_or_default()
}
