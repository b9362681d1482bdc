//! Tests `redislock.confirm-grants`: a client hears of a grant only after a replica has it, and a
//! master grants locks as soon as it has heard from two servers that have forgotten nothing.

mod answers;
mod change;
mod channel;
mod doubt;
mod filter;
mod group;
mod notes;
mod promise;
mod promotions;
mod refusals;
mod slots;
mod threads;

use crate::support::{Client, Server, eventually, replica_of, server::free_port};

/// A doubt that waits for the longest lease outlasts the patience of a test.
const SETTINGS: [&str; 3] =
    ["redislock.confirm-grants yes", "redislock.max-ttl-ms 600000", "repl-diskless-sync-delay 0"];

/// A master and its two replicas.
struct Trio {
    servers: Vec<Server>,
}

impl Trio {
    /// Starts three new servers, and waits until none has a gap.
    fn start() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[&str]) -> Self {
        let settings = [&SETTINGS[..], settings].concat();
        let master = Server::with(&settings);
        let replicas = [replica_of(&master, &settings), replica_of(&master, &settings)];
        let trio = Self { servers: [master].into_iter().chain(replicas).collect() };
        trio.wait_for_replicas(0, 2);
        (0..3).for_each(|number| trio.wait_for_all_clear(number));
        trio
    }

    fn client(&self, number: usize) -> Client {
        self.servers[number].client()
    }

    fn wait_for_replicas(&self, master: usize, count: usize) {
        let mut client = self.client(master);
        eventually("the replicas are online", || {
            let info = client.text("INFO replication");
            (info.matches("state=online").count() == count).then_some(())
        });
    }

    fn wait_for_all_clear(&self, number: usize) {
        let mut client = self.client(number);
        let fields =
            ["redislock_gap_left_ms", "redislock_note_pages", "redislock_quarantine_left_ms"];
        eventually("an all-clear", || fields.iter().all(|it| client.info(it) == "0").then_some(()));
    }

    /// Disconnects a replica, which stays a replica.
    fn cut(&self, replica: usize) {
        self.client(replica).say(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    }

    /// Kills the master, promotes server 2, and lets server 1 follow it until it grants locks.
    fn fail_over(&mut self) -> Client {
        self.servers[0].kill();
        let mut master = self.promote(2);
        self.follow(1, 2);
        granted(&mut master, "probe", "prober");
        master
    }

    fn promote(&self, number: usize) -> Client {
        let mut client = self.client(number);
        client.say("REPLICAOF NO ONE");
        client
    }

    fn follow(&self, replica: usize, master: usize) {
        let port = self.servers[master].port();
        self.client(replica).say(&format!("REPLICAOF 127.0.0.1 {port}"));
    }

    fn signal(&self, numbers: &[usize], signal: &str) {
        numbers.iter().for_each(|&number| self.servers[number].signal(signal));
    }
}

/// Ends doubt, gap and notes, as an operator can.
fn end_doubt(client: &mut Client) {
    client.say("CONFIG SET redislock.confirm-grants no");
    client.say("CONFIG SET redislock.confirm-grants yes");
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

/// Returns three servers of which server 2 has missed the lock `k` of `alice`, and her token.
fn with_missed_grant(settings: &[&str]) -> (Trio, i64) {
    let trio = Trio::with(settings);
    trio.cut(2);
    let token = trio.client(0).acquired("k", "alice", 600_000);
    (trio, token)
}
