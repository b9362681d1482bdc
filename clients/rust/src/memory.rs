//! Locks for unit tests. They run the crate's own code, and replace only the server.

use crate::client::Client;
use crate::memory_server::Server;
use std::ops::Deref;
use std::sync::Arc;

/// Locks for unit tests, without a server. Pass `&locks` or [`MemoryLocks::client`] to code that
/// takes a [`Client`]. Only the callers of that client exclude each other. They get no
/// [`Deadlock`](crate::ErrorKind::Deadlock), and no cooldown applies.
///
/// Times follow the clock of tokio. If that is paused before the request, a lease lasts until the
/// release or `at_most`.
pub struct MemoryLocks {
    client: Client,
    server: Arc<Server>,
}

impl MemoryLocks {
    /// Creates locks that are all free.
    pub fn new() -> Self {
        let server = Arc::new(Server::new());
        Self { client: Client::in_memory(&server), server }
    }

    /// Returns a client for these locks.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the commands that [`Hold::guard`](crate::Hold::guard) has allowed. They do not run,
    /// and their reply is `OK`.
    pub fn writes(&self) -> Vec<Vec<String>> {
        self.server.writes()
    }

    /// Takes the lock from all its holders, as DEL does. Returns whether it was held.
    pub fn lose(&self, key: impl AsRef<[u8]>) -> bool {
        self.server.lose(key.as_ref())
    }
}

impl Default for MemoryLocks {
    fn default() -> Self {
        Self::new()
    }
}

impl Deref for MemoryLocks {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}
