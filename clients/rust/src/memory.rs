//! Locks for unit tests. They run the crate's own code, and replace only the server.

use crate::client::Client;
use crate::memory_server::Server;
use redis::Value;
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

    /// Chooses the replies of [`Hold::guard`](crate::Hold::guard), in place of `OK`. The function
    /// gets the words of each allowed command, as in [`MemoryLocks::writes`].
    ///
    /// ```
    /// use redis_lock_client::{MemoryLocks, redis::Value};
    ///
    /// let locks = MemoryLocks::new().guard_reply(|words| match words[0].as_str() {
    ///     "GET" => Value::Nil,
    ///     _ => Value::Okay,
    /// });
    /// ```
    #[must_use]
    pub fn guard_reply(self, reply: impl Fn(&[String]) -> Value + Send + Sync + 'static) -> Self {
        self.server.set_guard_reply(Arc::new(reply));
        self
    }

    /// Returns a client for these locks.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the commands that [`Hold::guard`](crate::Hold::guard) has allowed, including reads.
    /// They do not run. A commit counts as its guarded commands.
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
