//! Tests `redislock.confirm-grants`: a client hears of a grant only after a replica has it, and a
//! master grants locks as soon as it has heard from two servers that have forgotten nothing.

mod backlog;
mod breaks;
mod change;
mod channel;
pub mod commit;
mod denials;
mod deployments;
mod doubt;
mod file;
mod filter;
mod group;
mod inherited;
pub mod large_writes;
mod members;
mod merge;
mod newest;
mod notes;
mod old_snapshot;
mod promise;
mod promotions;
mod reasons;
mod refusals;
mod release;
mod replies;
mod scripts;
mod slots;
mod switch;
mod threads;
mod untested;

use crate::support::server::free_port;
use crate::support::{Client, Config, Group, Server, Stream, Waiter, catch_up, eventually, until};
use std::ops::{Deref, DerefMut};

/// With these settings, a doubt that lasts for the longest lease makes a test time out.
const SETTINGS: [&str; 3] =
    ["redislock.confirm-grants yes", "redislock.max-ttl-ms 600000", "repl-diskless-sync-delay 0"];

/// The line of redis.conf that overrides the first of [`SETTINGS`].
const OFF: &str = "redislock.confirm-grants no";

/// A master and its two replicas, with confirmed grants.
struct Trio(Group);

impl Deref for Trio {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.0
    }
}

impl DerefMut for Trio {
    fn deref_mut(&mut self) -> &mut Group {
        &mut self.0
    }
}

impl Trio {
    /// Starts three new servers, and waits until none has a gap.
    fn start() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[&str]) -> Self {
        let trio = Self(Group::start(&Config::for_tests().with(&SETTINGS).with(settings), 3));
        trio.settle(0);
        trio
    }

    /// Waits until a master has two replicas, and no server has a gap, notes or a doubt.
    fn settle(&self, master: usize) {
        self.wait_for_replicas(master, 2);
        (0..3).for_each(|number| self.wait_for_all_clear(number));
    }

    fn wait_for_all_clear(&self, number: usize) {
        let mut client = self.client(number);
        let fields =
            ["redislock_gap_left_ms", "redislock_note_pages", "redislock_quarantine_left_ms"];
        until("an all-clear", || fields.iter().all(|field| client.info(field) == "0"));
    }

    /// Disconnects a replica, which stays a replica.
    fn cut(&self, replica: usize) {
        self.client(replica).follow(free_port());
    }

    /// Kills the master, promotes server 2, and lets server 1 follow it until it grants locks.
    fn fail_over(&mut self) -> Client {
        self.servers[0].kill();
        let mut master = self.promote(2);
        self.follow(1, 2);
        granted(&mut master, "probe", "prober");
        master
    }

    /// Like [`Trio::fail_over`], but the notes of server 1 have no order, so server 2 merges them.
    fn fail_over_without_order(&mut self) -> Client {
        self.lose_order(1);
        self.fail_over()
    }

    /// Lets a replica load the snapshot of a stranger. After its next snapshot, the replica has
    /// dropped two copies without an all-clear, and cannot tell how old its notes are.
    fn lose_order(&self, replica: usize) {
        let stranger = Server::start();
        let mut client = self.client(replica);
        client.follow(stranger.port());
        client.wait_for_link();
    }

    /// Waits until both replicas of server 0 have all that server 0 has sent.
    fn catch_up(&self) {
        (1..3).for_each(|replica| catch_up(&mut self.client(0), &mut self.client(replica)));
    }

    /// Begins a doubt of server 0 that lasts until a replica gets the setting back. Both replicas
    /// stay online.
    fn begin_doubt(&self) {
        (1..3).for_each(|replica| switch(&mut self.client(replica), "no"));
        let stream = Stream::of(self.servers[0].port());
        reaches(&mut self.client(0), "redislock_quarantine_cause", "doubt");
        drop(stream);
        self.wait_for_replicas(0, 2);
    }

    /// Returns the group of a server, as INFO shows it.
    fn group(&self, number: usize) -> String {
        self.client(number).info("redislock_group")
    }

    fn signal(&self, numbers: &[usize], signal: &str) {
        numbers.iter().for_each(|&number| self.servers[number].signal(signal));
    }
}

/// Ends doubt, gap and notes, as an operator can.
fn end_doubt(client: &mut Client) {
    switch(client, "no");
    switch(client, "yes");
}

fn switch(client: &mut Client, value: &str) {
    client.say(&format!("CONFIG SET redislock.confirm-grants {value}"));
}

/// Waits until a field of INFO has this value.
fn reaches(client: &mut Client, field: &str, value: &str) {
    client.wait_for(field, value);
}

/// Returns a field of INFO that is a number.
fn number(client: &mut Client, field: &str) -> u64 {
    client.info(field).parse().expect("a number")
}

/// Stops a server cleanly, without an RDB file.
fn shut_down(server: &mut Server) {
    drop(server.client().try_call(&["SHUTDOWN", "NOSAVE", "NOW"]));
    server.wait_for_end();
}

/// Repeats a request until a replica has confirmed it. Returns the number in the reply.
fn confirmed(client: &mut Client, line: &str) -> i64 {
    let words = Vec::from_iter(line.split_whitespace());
    eventually(line, || match client.try_call(&words) {
        Ok(reply) => Some(redis::from_redis_value(reply).expect("a number")),
        Err(error) => {
            let codes = ["NOREPLICAS", "QUARANTINE", "UNBLOCKED"].map(Some);
            assert!(codes.contains(&error.code()), "{line}: {error}");
            None
        }
    })
}

/// Sends a request to server 0 on a new connection, and waits until its reply has been withheld.
/// [`Waiter::joins`] could miss that wait, which lasts only a second.
fn withheld_request(trio: &Trio, line: &str) -> Waiter {
    let mut master = trio.client(0);
    let before = number(&mut master, "redislock_withheld_replies");
    let waiter = Waiter::asks(&trio.servers[0], line);
    until("the reply is withheld", || number(&mut master, "redislock_withheld_replies") > before);
    waiter
}

/// Reads the reply to a grant. Returns the token, or `None` if the confirmation was late.
fn token_in_time(waiter: &mut Waiter) -> Option<i64> {
    let reply = waiter.reply();
    let token = reply.strip_prefix(':').and_then(|token| token.parse().ok());
    assert!(token.is_some() || reply.starts_with("-NOREPLICAS "), "{reply}");
    token
}

/// Checks that `alice` still holds `key` with this token, and that nobody else gets it.
fn assert_kept(master: &mut Client, key: &str, token: i64) {
    assert_eq!(confirmed(master, &format!("LOCK.EXTEND {key} alice 600000 TOKEN {token}")), 1);
    assert_eq!(master.acquire(key, "bob", 1_000), None);
}

/// Waits until the server grants a free lock.
fn granted(client: &mut Client, key: &str, owner: &str) -> i64 {
    eventually("a grant", || {
        let reply = client.try_call(&["LOCK.ACQUIRE", key, owner, "30000"]);
        match reply {
            Ok(redis::Value::Int(token)) => Some(token),
            Ok(other) => panic!("{key} is taken: {other:?}"),
            Err(_) => None,
        }
    })
}

/// Returns three servers, and the token of `alice` for the lock `k`. Server 2 has missed that lock.
fn with_missed_grant(settings: &[&str]) -> (Trio, i64) {
    let trio = Trio::with(settings);
    trio.cut(2);
    let token = confirmed(&mut trio.client(0), "LOCK.ACQUIRE k alice 600000");
    (trio, token)
}

/// Returns three servers, and the token of `alice` for the lock `k`. Server 2 has missed that lock,
/// and has been promoted. Server 0 is dead, and server 1 is cut off.
fn with_lonely_master() -> (Trio, i64) {
    let (mut trio, token) = with_missed_grant(&[]);
    trio.cut(1);
    trio.servers[0].kill();
    trio.promote(2);
    (trio, token)
}

/// Returns three servers that all know what `before` does. Server 2 misses what `after` does.
fn with_missed(before: &str, after: impl FnOnce(&mut Client)) -> Trio {
    let trio = Trio::start();
    let mut master = trio.client(0);
    master.insist(before);
    trio.catch_up();
    trio.cut(2);
    after(&mut master);
    catch_up(&mut master, &mut trio.client(1));
    trio
}
