//! Tests `redislock.confirm-grants`: a client hears of a grant only after a replica has it, and a
//! new master grants locks as soon as another server has joined it by a partial resynchronization.

mod answers;
mod promise;
mod promotions;
mod refusals;
mod threads;

use crate::support::{Client, Server, eventually, replica_of};

const SETTINGS: [&str; 4] = [
    "appendonly yes",
    "redislock.confirm-grants yes",
    "redislock.max-ttl-ms 60000",
    "repl-diskless-sync-delay 0",
];

/// A master and its two replicas.
struct Trio {
    servers: Vec<Server>,
}

impl Trio {
    /// Starts three servers, and ends the wait that follows the first start.
    fn start() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[&str]) -> Self {
        let settings = [&SETTINGS[..], settings].concat();
        let master = Server::with(&settings);
        let replicas = [replica_of(&master, &settings), replica_of(&master, &settings)];
        let trio = Self { servers: [master].into_iter().chain(replicas).collect() };
        trio.wait_for_replicas(0, 2);
        (0..3).for_each(|number| end_doubt(&mut trio.client(number)));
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

/// Ends a doubt, as an operator does after the first start.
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
