//! One server, or the servers of a quorum.

use super::support::{Client, Server};
use super::{KEY, LONG, WAIT, client_of, until};
use redis_lock_client::{Client as Locks, Lock};

pub struct Nodes(pub Vec<Server>);

/// Creates a client for one server, or for a quorum of several.
pub fn client_on(ports: impl IntoIterator<Item = u16>) -> Locks {
    match &ports.into_iter().collect::<Vec<_>>()[..] {
        [port] => client_of(*port),
        ports => Locks::quorum(ports.iter().map(|port| ("127.0.0.1", *port))).expect("addresses"),
    }
}

impl Nodes {
    pub fn start(count: usize, settings: &[&str]) -> Self {
        Self((0..count).map(|_| Server::with(settings)).collect())
    }

    /// Starts one server, and then a quorum.
    pub fn both(settings: &[&str]) -> impl Iterator<Item = Self> {
        [1, 3].into_iter().map(|count| Self::start(count, settings))
    }

    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.0.iter().map(Server::port)
    }

    pub fn lock(&self) -> Lock {
        client_on(self.ports()).lock(KEY).ttl(LONG).wait(WAIT)
    }

    pub fn tell_all(&self, command: &str) {
        self.0.iter().for_each(|server| _ = server.client().say(command));
    }

    pub fn clients(&self) -> Vec<Client> {
        self.0.iter().map(Server::client).collect()
    }

    pub fn tokens(&self) -> Vec<Option<i64>> {
        self.clients().iter_mut().map(|client| client.fence(KEY)).collect()
    }

    pub fn wait_until_free(&self) {
        until("the lock is free on every server", || self.tokens().iter().all(Option::is_none));
    }
}
